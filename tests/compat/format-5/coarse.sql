-- Each row of `pages` fills a page. Updates rotate the same seven values among the rows, so gzip can compress the whole history,
-- while the server cannot compress a single commit.
CREATE TABLE noise (id INTEGER PRIMARY KEY, data BLOB);
INSERT INTO noise SELECT value, randomblob(3500) FROM json_each('[0, 1, 2, 3, 4, 5, 6]');
CREATE TABLE pages AS SELECT id AS number, data FROM noise;
-- A row counts only if it has the right bytes.
CREATE VIEW total AS SELECT sum(number) FROM pages JOIN noise USING (data) WHERE id = number % 7;
