-- Adds each change of a vote to a PostgreSQL table:
--   ballot follow URL --run "psql --quiet --set ON_ERROR_STOP=1 --file fill.sql"
-- An election's newest row (order by at desc, number desc) holds its current result, or null.
\set line `cat`
create table if not exists changes
  (id text primary key, election text, number int, at timestamptz, text text, result json);
insert into changes
select id, election, number, to_timestamp(at), text, result
from json_to_record(:'line') as line (change json, result json),
  json_to_record(change) as fields (id text, election text, number int, at float8, text text)
on conflict (id) do nothing;
