-- What the server is now, and what it was when a member last looked.
--
-- The origin identifies a copy of the tables. A standby has that of its primary. A restored dump or a logical replica has
-- another one, and its timeline is unrelated.
(current_setting('synchronous_standby_names') <> '')::integer::bigint AS synchronous,
(SELECT xmin::text::bigint FROM pogo.scopes WHERE id = {scope}) AS origin,
max(value) FILTER (WHERE name = 'timeline') AS stored_timeline,
max(value) FILTER (WHERE name = 'origin') AS stored_origin,
max(value) FILTER (WHERE name = 'synchronous') AS stored_synchronous,
count(*) FILTER (WHERE name LIKE 'unconfirmed:%') > 0 AS has_unconfirmed
FROM pogo.counters WHERE scope = {scope}
