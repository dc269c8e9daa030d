-- Runs once. To change the schema, add a file such as 0002_notes.sql.
CREATE TABLE counters (name TEXT PRIMARY KEY, count INTEGER NOT NULL);
