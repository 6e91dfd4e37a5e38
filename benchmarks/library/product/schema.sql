CREATE TABLE stock (item text PRIMARY KEY, available int NOT NULL);
CREATE TABLE orders (
    id uuid PRIMARY KEY,
    request text NOT NULL UNIQUE,
    customer text NOT NULL,
    lines jsonb NOT NULL,
    placed timestamptz NOT NULL DEFAULT now(),
    paid bool NOT NULL DEFAULT false
);
CREATE INDEX ON orders (customer);
-- PostgreSQL sets no timers. A periodic job would use this index to find expired orders.
CREATE INDEX ON orders (placed) WHERE NOT paid;

CREATE FUNCTION place(order_id uuid, request_id text, buyer text, wanted jsonb) RETURNS uuid
LANGUAGE plpgsql AS $$
DECLARE
    line jsonb;
BEGIN
    INSERT INTO orders VALUES (order_id, request_id, buyer, wanted) ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        RETURN (SELECT id FROM orders WHERE request = request_id);
    END IF;
    FOR line IN SELECT jsonb_array_elements(wanted) LOOP
        UPDATE stock SET available = available - (line->>'count')::int
        WHERE item = line->>'item' AND available >= (line->>'count')::int;
        IF NOT FOUND THEN
            RAISE '% is out of stock', line->>'item';
        END IF;
    END LOOP;
    RETURN order_id;
END $$;
