
-- A guardian can end the session only if it knows this counter or a higher one. A constant default rewrites no row.
ALTER TABLE pogo.leases ADD hold_counter bigint NOT NULL DEFAULT 0;

-- Raises a session's hold counter, on any connection, and returns the stored one.
CREATE PROCEDURE pogo.raise_hold_v3(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_counter bigint, INOUT out_counter bigint DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    UPDATE pogo.leases SET hold_counter = greatest(hold_counter, in_counter)
    WHERE scope = in_scope AND session = in_session RETURNING hold_counter INTO out_counter;
    IF NOT FOUND THEN RAISE 'the session has ended' USING ERRCODE = 'PO001'; END IF;

    PERFORM pogo.check_session_v1(in_scope, in_generation, in_session, NULL);
    CALL pogo.confirm_v1();
END $$;

-- Ends the session `in_expelled` and frees its claims, unless its hold counter is above `in_counter`.
-- `is_renewed` is null if there is no such session.
CREATE PROCEDURE pogo.expel_unless_renewed_v3(
    in_server text, in_scope integer, in_generation bytea, in_session text, in_connection bigint,
    in_expelled text, in_counter bigint, INOUT is_renewed boolean DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
    CALL pogo.begin_v1(in_server);
    PERFORM pogo.lock_session_v1(in_scope, in_generation, in_session, in_connection);

    -- `raise_hold_v3` locks the same row. It has either committed by now, or will find the row deleted.
    SELECT hold_counter > in_counter INTO is_renewed FROM pogo.leases WHERE scope = in_scope AND session = in_expelled FOR UPDATE;
    IF NOT is_renewed THEN PERFORM pogo.remove_member_v1(in_scope, in_expelled, 'f'); END IF;

    CALL pogo.confirm_v1();
END $$;
