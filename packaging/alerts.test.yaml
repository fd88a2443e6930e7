# Tests of alerts.yaml: `scripts/test.sh alerts`. Series have one sample per minute. Each check lists all alerts that
# are firing, so it also fails if an unrelated alert fires.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: paused and idle children and routine job outcomes fire nothing
    interval: 1m
    input_series:
      - &member
        series: 'pogo_members{job="pogo", instance="a", status="active"}'
        values: 2x90
      - series: 'pogo_children{job="pogo", instance="a", status="paused"}'
        values: 3x30
      - series: 'pogo_children{job="pogo", instance="a", status="idle"}'
        values: 100+10x30
      - series: 'pogo_children{job="pogo", instance="a", status="pending"}'
        values: 0x30
      - series: 'pogo_children_unhealthy{job="pogo", instance="a"}'
        values: 0x30
      - series: 'pogo_runs_ended_total{job="pogo", instance="a"}'
        values: 0+10x30
      - series: 'pogo_runs_failed_total{job="pogo", instance="a"}'
        values: 7x30
      - series: 'pogo_schedule_runs_total{job="pogo", instance="a", outcome="ok"}'
        values: 0+1x30
      - series: 'pogo_schedule_runs_total{job="pogo", instance="a", outcome="skipped"}'
        values: 0+1x30
      - series: 'pogo_schedule_runs_total{job="pogo", instance="a", outcome="delayed"}'
        values: 0+1x30
      - series: 'pogo_schedule_runs_total{job="pogo", instance="a", outcome="missed"}'
        values: 0x30
    promql_expr_test:
      - expr: &firing sum without (alertstate, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []

  - name: no agent responds
    interval: 1m
    input_series:
      - series: 'pogo_members{job="pogo", instance="a", status="active"}'
        values: 2 stale
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="PogoGone"}', value: 1}

  - name: another member is blocked, first briefly and then for minutes
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_members_blocked{job="pogo", instance="a"}'
        values: 0 1 0 1 1 1 0
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - {expr: *firing, eval_time: 3m, exp_samples: []}
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="PogoMemberBlocked"}', value: 1}
      - {expr: *firing, eval_time: 6m, exp_samples: []}

  - name: the store fills
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_store_used_bytes{job="pogo", instance="a"}'
        values: 60+1x20
      - series: 'pogo_store_quota_bytes{job="pogo", instance="a"}'
        values: 100x20
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="PogoStoreFilling"}', value: 1}

  - name: one voter is unusable, and later two are
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_voters{job="pogo", instance="a", count="usable"}'
        values: 2x5 3 1x2
      - series: 'pogo_voters{job="pogo", instance="a", count="listed"}'
        values: 3x9
      - series: 'pogo_voters{job="pogo", instance="a", count="needed"}'
        values: 2x9
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="PogoVoterUnusable"}', value: 1}
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="PogoQuorumLost"}', value: 1}

  - name: a member fails and rejoins
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_members_missing{job="pogo", instance="a"}'
        values: 1x6 0
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="PogoMemberMissing"}', value: 1}
      - {expr: *firing, eval_time: 7m, exp_samples: []}

  - name: members disagree on the cluster size
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_members{job="pogo", instance="b", status="active"}'
        values: 1x3 2
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="PogoClusterDivided"}', value: 1}
      - {expr: *firing, eval_time: 4m, exp_samples: []}

  - name: the backend fails and recovers
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_backend_healthy{job="pogo", instance="a"}'
        values: 0 0 1
    promql_expr_test:
      - {expr: *firing, eval_time: 0m, exp_samples: []}
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="PogoBackendUnhealthy", instance="a"}', value: 1}
      - {expr: *firing, eval_time: 2m, exp_samples: []}

  - name: children stay pending or stuck
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_children{job="pogo", instance="a", status="pending"}'
        values: 1x5 0
      - series: 'pogo_children{job="pogo", instance="a", status="stuck"}'
        values: 1x5 0
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="PogoChildrenNotRunning", status="pending"}', value: 1}
          - {labels: '{alertname="PogoChildrenNotRunning", status="stuck"}', value: 1}
      - {expr: *firing, eval_time: 6m, exp_samples: []}

  - name: retries do not hide a quarantine
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_children{job="pogo", instance="a", status="quarantined"}'
        values: 1 1 0 1 1 0 1 1 0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="PogoChildrenNotRunning", status="quarantined"}', value: 1}
      - {expr: *firing, eval_time: 12m, exp_samples: []}

  - name: a program fails 25 times in 24 minutes but is running at every scrape
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_children{job="pogo", instance="a", status="running"}'
        values: 1x40
      - series: 'pogo_runs_failed_total{job="pogo", instance="a"}'
        values: 1+1x24 25x15
    promql_expr_test:
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="PogoChildrenFailing"}', value: 1}
      - expr: *firing
        eval_time: 24m
        exp_samples:
          - {labels: '{alertname="PogoChildrenFailing"}', value: 1}
      - {expr: *firing, eval_time: 30m, exp_samples: []}

  - name: one burst of failures is not a crash loop
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_runs_failed_total{job="pogo", instance="a"}'
        values: 0 100x30
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - {expr: *firing, eval_time: 16m, exp_samples: []}

  - name: a child stays unhealthy across a restart
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_children_unhealthy{job="pogo", instance="a"}'
        values: 1 1 1 0 1 1 0x10
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="PogoChildrenUnhealthy"}', value: 1}
      - {expr: *firing, eval_time: 9m, exp_samples: []}

  - name: a service goes down and its monitor is then paused
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_service_up{job="pogo", instance="a", child="m", service="db"}'
        values: 0 0 0 stale
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="PogoServiceDown", child="m", service="db"}', value: 1}
      - {expr: *firing, eval_time: 3m, exp_samples: []}

  - name: scheduled runs fail or are interrupted
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_schedule_runs_total{job="pogo", instance="a", outcome="failed"}'
        values: 0 0 1x70
      - series: 'pogo_schedule_runs_total{job="pogo", instance="b", outcome="interrupted"}'
        values: 0 0 1x70
      # A new member has counted the run of its predecessor before its first scrape.
      - series: 'pogo_schedule_runs_total{job="pogo", instance="c", outcome="interrupted"}'
        values: _ _ 1x70
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="PogoScheduleFailed", instance="a"}', value: 1}
          - {labels: '{alertname="PogoScheduleFailed", instance="b"}', value: 1}
          - {labels: '{alertname="PogoScheduleFailed", instance="c"}', value: 1}
      - {expr: *firing, eval_time: 63m, exp_samples: []}

  - name: scheduled runs are missed, also before the first scrape of a new member
    interval: 1m
    input_series:
      - *member
      # A failed scrape must not make the count look new an hour later.
      - series: 'pogo_schedule_runs_total{job="pogo", instance="a", outcome="missed"}'
        values: 0 0 1x7 stale 1x70
      - series: 'pogo_schedule_runs_total{job="pogo", instance="b", outcome="missed"}'
        values: _ _ 3x80
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="PogoScheduleMissed", instance="a"}', value: 1}
          - {labels: '{alertname="PogoScheduleMissed", instance="b"}', value: 1}
      - {expr: *firing, eval_time: 63m, exp_samples: []}
      - {expr: *firing, eval_time: 65m, exp_samples: []}
      - {expr: *firing, eval_time: 70m, exp_samples: []}

  - name: a one-off job fails
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_jobs_failed_total{job="pogo", instance="a"}'
        values: 0 0 1x70
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="PogoJobFailed", instance="a"}', value: 1}
      - {expr: *firing, eval_time: 63m, exp_samples: []}

  - name: the writes of one handler are refused, while rejections, rare errors and one burst fire nothing
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_entity_requests_total{job="pogo", instance="a", kind="account", handler="deposit", outcome="ok"}'
        values: 0+90x40
      - series: 'pogo_entity_requests_total{job="pogo", instance="a", kind="account", handler="deposit", outcome="keys-full"}'
        values: 0+10x20 200x20
      - series: 'pogo_entity_requests_total{job="pogo", instance="a", kind="account", handler="withdraw", outcome="rejected"}'
        values: 0+100x40
      - series: 'pogo_entity_requests_total{job="pogo", instance="a", kind="account", handler="withdraw", outcome="panicked"}'
        values: 0+1x40
      - series: 'pogo_entity_requests_total{job="pogo", instance="a", kind="account", handler="close", outcome="panicked"}'
        values: 0 100x40
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="PogoEntityErrors", kind="account", handler="deposit"}', value: 1}
      - {expr: *firing, eval_time: 26m, exp_samples: []}

  - name: a handler is slow for a while
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_entity_handler_seconds_bucket{job="pogo", instance="a", kind="account", handler="sync", le="1"}'
        values: 0+90x20 1900+100x20
      - series: 'pogo_entity_handler_seconds_bucket{job="pogo", instance="a", kind="account", handler="sync", le="2.5"}'
        values: 0+100x41
      - series: 'pogo_entity_handler_seconds_bucket{job="pogo", instance="a", kind="account", handler="sync", le="+Inf"}'
        values: 0+100x41
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="PogoEntitySlow", kind="account", handler="sync"}', value: 1}
      - {expr: *firing, eval_time: 27m, exp_samples: []}

  - name: one write among many is near the size limit
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_entity_state_bytes_bucket{job="pogo", instance="a", kind="account", le="524288"}'
        values: 0+900x80
      - series: 'pogo_entity_state_bytes_bucket{job="pogo", instance="a", kind="account", le="786432"}'
        values: 0+1000x80
      - series: 'pogo_entity_state_bytes_bucket{job="pogo", instance="a", kind="account", le="1048576"}'
        values: 0+1000x4 5001+1000x75
      - series: 'pogo_entity_state_bytes_bucket{job="pogo", instance="a", kind="account", le="+Inf"}'
        values: 0+1000x4 5001+1000x75
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="PogoEntityLarge", kind="account"}', value: 1}
      - {expr: *firing, eval_time: 66m, exp_samples: []}

  - name: an outbox is stuck and then delivers
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_entity_outbox_age_seconds{job="pogo", instance="a", kind="account"}'
        values: 0+60x8 0x5
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="PogoEntityOutboxStuck", kind="account"}', value: 1}
      - {expr: *firing, eval_time: 9m, exp_samples: []}

  - name: one message fails without a result handler
    interval: 1m
    input_series:
      - *member
      - series: 'pogo_dead_letters_total{job="pogo", instance="a"}'
        values: 0x4 1x75
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="PogoEntityDeadLetters", instance="a"}', value: 1}
      - {expr: *firing, eval_time: 66m, exp_samples: []}
