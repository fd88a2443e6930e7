-- After the promotion of an asynchronous standby, lists the sessions that must confirm their writes. If the standby knows of
-- none, the entry `unknown` stands for those that it may have missed. `pg_upgrade` keeps the origin, but lowers the timeline.
INSERT INTO pogo.counters (scope, name, value)
SELECT {scope}, 'unconfirmed:' || coalesce(lease.session, 'unknown'), coalesce(lease.renewals, 0)
FROM (
    SELECT FROM pogo.counters WHERE scope = {scope}
    HAVING bool_or(name = 'timeline' AND value < {timeline})
        AND bool_or(name = 'origin' AND value = {origin})
        AND bool_or(name = 'synchronous' AND value = 0)
) promotion
LEFT JOIN pogo.leases lease ON lease.scope = {scope}
ON CONFLICT (scope, name) DO UPDATE SET value = excluded.value;

INSERT INTO pogo.counters (scope, name, value)
VALUES ({scope}, 'timeline', {timeline}), ({scope}, 'origin', {origin}), ({scope}, 'synchronous', {synchronous})
ON CONFLICT (scope, name) DO UPDATE SET value = excluded.value
