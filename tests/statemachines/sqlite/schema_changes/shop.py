"""A schema with a parent and a child, and the scripts that rebuild the parent."""

SCHEMA = """
CREATE TABLE customers (id INTEGER PRIMARY KEY, name TEXT);
CREATE TABLE orders (id INTEGER PRIMARY KEY, customer REFERENCES customers ON DELETE CASCADE);
INSERT INTO customers VALUES (1, 'Ann'), (2, 'Bob');
INSERT INTO orders (customer) VALUES (1), (2), (2);
"""
REBUILD = """
CREATE TABLE new_customers (id INTEGER PRIMARY KEY, name TEXT NOT NULL);
INSERT INTO new_customers SELECT * FROM customers;
DROP TABLE customers;
ALTER TABLE new_customers RENAME TO customers;
"""
OFF = "PRAGMA foreign_keys = OFF;"
RECIPE = f"{OFF} BEGIN; {REBUILD} PRAGMA foreign_key_check; COMMIT; PRAGMA foreign_keys = ON;"
STATE = "SELECT (SELECT count(*) FROM _raftyard_migrations), count(*) FROM orders"
"""The number of applied scripts, and of orders."""
