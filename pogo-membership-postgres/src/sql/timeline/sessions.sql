-- Counts the listed sessions. An entry's value is the number of renewals that its lease had after the promotion.
count(*) FILTER (WHERE lease.renewals > entry.value) AS renewed,
count(*) FILTER (WHERE lease.renewals <= entry.value) AS awaited,
count(*) FILTER (WHERE lease.session IS NULL) AS ended
FROM pogo.counters entry
LEFT JOIN pogo.leases lease ON lease.scope = entry.scope AND entry.name = 'unconfirmed:' || lease.session
WHERE entry.scope = {scope} AND entry.name LIKE 'unconfirmed:%'
