-- Runs at every deployment, so it must change nothing the second time.
CREATE TABLE IF NOT EXISTS accounts (
    id INTEGER PRIMARY KEY,
    balance INTEGER NOT NULL CHECK (balance >= 0)
);
CREATE TABLE IF NOT EXISTS transfers (
    id TEXT PRIMARY KEY,
    source INTEGER NOT NULL,
    target INTEGER NOT NULL,
    amount INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL);

INSERT OR IGNORE INTO accounts (id, balance) VALUES
    (1, 1000), (2, 1000), (3, 1000), (4, 1000), (5, 1000),
    (6, 1000), (7, 1000), (8, 1000), (9, 1000), (10, 1000);
