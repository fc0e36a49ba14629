-- The tables of the shop.
CREATE TABLE payments (id bigserial PRIMARY KEY, customer text NOT NULL, amount numeric NOT NULL);
CREATE TABLE bookings (id bigserial PRIMARY KEY, payment bigint NOT NULL, amount numeric NOT NULL);
