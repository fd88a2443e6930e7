# Prometheus alerting rules. Use one scrape job per cluster. Every agent reports on the whole cluster.
groups:
  - name: pogo
    rules:
      - alert: PogoGone
        expr: absent(pogo_members)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape any Pogo agent
          description: >-
            If the agents are stopped, start them; with `data=DIR` they restore their children. Otherwise check
            that Prometheus can reach their HTTP address and has the right token.

      - alert: PogoMemberMissing
        expr: max by (job) (pogo_members_missing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} members of {{ $labels.job }} failed and have not rejoined"
          description: >-
            Their children fail over to other members. Find the failed members with `pogo members` and restart them.
            A member that does not rejoin stops counting as missing after one hour, or when a new member replaces it.

      - alert: PogoQuorumLost
        expr: max by (job) (pogo_voters{count="usable"}) < max by (job) (pogo_voters{count="needed"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has too few usable voters for a quorum"
          description: Entities cannot store writes. `pogo status` names each unusable voter and the cause.

      - alert: PogoVoterUnusable
        expr: max by (job) (pogo_voters{count="usable"}) < max by (job) (pogo_voters{count="listed"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A voter of {{ $labels.job }} is unusable"
          description: Do not stop another voter. `pogo status` names the voter and the cause.

      - alert: PogoMemberBlocked
        # The other members report it, because a blocked member often cannot be scraped.
        expr: max by (job) (pogo_members_blocked) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The runtime of {{ $value }} members of {{ $labels.job }} is blocked"
          description: >-
            Their children do not run, and do not fail over. Run `pogo status` on another member: it names the member
            and any child that does not yield. Pause or fix that child, and restart the member.

      - alert: PogoClusterDivided
        expr: >-
          max by (job) (sum by (job, instance) (pogo_members))
          != min by (job) (sum by (job, instance) (pogo_members))
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Possible network partition in {{ $labels.job }}
          description: >-
            Members disagree on the cluster size, so children may run twice. Compare `pogo members` on several agents
            and check the network between them. Gossip needs UDP and TCP in both directions.

      - alert: PogoBackendUnhealthy
        expr: pogo_backend_healthy == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The backend of {{ $labels.instance }} is degraded
          description: >-
            Run `pogo members` on this agent for the cause. With a store, check that it is reachable and
            accepts the agent's password and certificate: children of a member that is locked out can run twice.
            With gossip, check whether the disk of the data directory is full or failing.

      - alert: PogoStoreFilling
        expr: max by (job) (pogo_store_used_bytes / pogo_store_quota_bytes) >= 0.7
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The store of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its quota"
          description: >-
            A full etcd rejects checkpoints, joins and new children. Enable compaction on the server or with
            `compact=10m` in the URL. If the server has another quota than 2 GiB, set `quota` in the URL.
            On Redis, raise `maxmemory`. A Redis Cluster may be unable to reshard records that exceed the quota.

      - alert: PogoChildrenNotRunning
        # A quarantined child briefly runs at each retry, which must not reset `for`.
        expr: >-
          max by (job, status) (pogo_children{status=~"pending|stuck"}) > 0
          or max by (job, status) (max_over_time(pogo_children{status="quarantined"}[3m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} children of {{ $labels.job }} are {{ $labels.status }}"
          description: >-
            List them with `pogo children` and run `pogo explain ID`. They may have no eligible member, keep failing,
            or be unable to stop. `pogo restart ID` ends a quarantine.

      - alert: PogoChildrenFailing
        # The counter also covers failures between scrapes, and children that run too long to be quarantined.
        expr: sum by (job) (increase(pogo_runs_failed_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Children of {{ $labels.job }} keep failing
          description: >-
            Runs have failed at least every 5 minutes. The agents log each failure with the child's id.
            See `pogo logs ID` for a program's output.

      - alert: PogoChildrenUnhealthy
        # Every run starts healthy, so a restart or move must not reset `for`.
        expr: max by (job) (max_over_time(pogo_children_unhealthy[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} children of {{ $labels.job }} are unhealthy"
          description: "`pogo status` lists them with their reasons."

      - alert: PogoServiceDown
        expr: max by (job, child, service) (pogo_service_up) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} is down"
          description: >-
            Probes by {{ $labels.child }} are failing. See `pogo children` for the error, then check the service.

      - alert: PogoScheduleFailed
        # `failed` includes the runs that timed out.
        # In a deploy, a new member can count the run of its predecessor before its first scrape, so its series does not increase.
        expr: >-
          sum by (job, instance) (
            increase(pogo_schedule_runs_total{outcome=~"failed|interrupted"}[1h]) > 0
            or pogo_schedule_runs_total{outcome=~"failed|interrupted"}
            unless last_over_time(pogo_schedule_runs_total{outcome=~"failed|interrupted"}[5m] offset 55m)
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} counted scheduled runs that failed or were interrupted, within the last hour"
          description: >-
            The log of this member, or of one that has left, names the job. `pogo history ID` shows its runs, their repetitions
            and the output of the last failure.

      - alert: PogoScheduleMissed
        # After an outage, a new member counts the missed runs before its first scrape, so its series does not increase.
        expr: >-
          sum by (job, instance) (
            increase(pogo_schedule_runs_total{outcome="missed"}[1h]) > 0
            or pogo_schedule_runs_total{outcome="missed"}
            unless last_over_time(pogo_schedule_runs_total{outcome="missed"}[5m] offset 55m)
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} skipped scheduled runs that could not start in time, within the last hour"
          description: >-
            The job was paused, or had no member or backend. The member's log names the job, and `pogo history ID` shows
            the due times and the cause. `pogo trigger ID` runs the job now.

      - alert: PogoJobFailed
        expr: sum by (job, instance) (increase(pogo_jobs_failed_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A one-off job on {{ $labels.instance }} failed within the last hour"
          description: "The job will not be restarted. The agent's log names it, and `pogo logs ID` shows its output."

      - alert: PogoEntityErrors
        # A rejection is the handler's own answer, such as an overdraft.
        expr: >-
          sum by (job, kind, handler) (rate(pogo_entity_requests_total{outcome!~"ok|rejected"}[5m]))
          / sum by (job, kind, handler) (rate(pogo_entity_requests_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.handler }} of {{ $labels.kind }} fail"
          description: >-
            `pogo status` names the entities that keep failing, and the label `outcome` gives the cause.
            See "Requests fail" in the troubleshooting guide.

      - alert: PogoEntitySlow
        expr: >-
          histogram_quantile(0.99, sum by (job, kind, handler, le) (rate(pogo_entity_handler_seconds_bucket[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The handler {{ $labels.handler }} of {{ $labels.kind }} takes up to {{ $value | humanizeDuration }}"
          description: >-
            All other requests to an entity wait while its handler runs. `pogo kinds {{ $labels.kind }}` lists the
            busiest entities. Move slow work into an effect.

      - alert: PogoEntityLarge
        # The quantile 1 is the upper bound of the highest bucket in use. 786432 is the bound before the limit.
        expr: histogram_quantile(1, sum by (job, kind, le) (increase(pogo_entity_state_bytes_bucket[1h]))) > 786432
        labels: {severity: warning}
        annotations:
          summary: "An entity of the kind {{ $labels.kind }} has stored over 768 KiB within the last hour"
          description: >-
            Its writes fail at 1 MiB. `pogo status` names it while it runs, and its member has logged it.
            See "A state is too large" in the troubleshooting guide.

      - alert: PogoEntityOutboxStuck
        expr: max by (job, kind) (pogo_entity_outbox_age_seconds) > 300
        labels: {severity: warning}
        annotations:
          summary: "A message or effect of {{ $labels.kind }} has waited for {{ $value | humanizeDuration }}"
          description: >-
            `pogo status` names the sender, the receiver and the error. Delivery continues once the cause is fixed.
            Do not stop the sender, because that deletes its outbox.

      - alert: PogoEntityDeadLetters
        expr: sum by (job, instance) (increase(pogo_dead_letters_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Messages of entities on {{ $labels.instance }} were parked or cancelled within the last hour"
          description: >-
            No result handler received their errors. The member's log names the sender, the receiver and the error.
            See "A message has failed" in the troubleshooting guide.
