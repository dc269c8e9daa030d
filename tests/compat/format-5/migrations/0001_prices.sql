CREATE TABLE prices (id INTEGER PRIMARY KEY, amount INTEGER, note TEXT);
CREATE INDEX by_amount ON prices (amount);
CREATE VIEW total AS SELECT sum(id * (amount + length(note))) FROM prices;
