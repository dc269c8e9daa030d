WITH RECURSIVE ids (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids WHERE id < 400)
INSERT INTO prices SELECT id, 3 * id, 'batch ' || id FROM ids;
