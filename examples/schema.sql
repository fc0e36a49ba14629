-- The tables of the examples.
CREATE TABLE payments (id bigint PRIMARY KEY, customer text NOT NULL, amount numeric);
CREATE TABLE bookings (payment bigint PRIMARY KEY, amount numeric NOT NULL, traceparent text);
