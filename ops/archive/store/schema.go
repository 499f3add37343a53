package store

// schemaVersion is the file's user_version. A program refuses a file of a later version.
const schemaVersion = 1

// blockBits sets how many consecutive job ids share a row of blocks: 4,096, so that a billion jobs need 250,000 rows.
const blockBits = 12

// The table jobs has only what queries filter by, so that scanning it is cheap; records has the rest, and usage an extract
// for reports.
//
// Listings go by job id but filter by time, which no single index serves. Ids rise with time, so blocks keeps the time span of each
// run of ids, and a query visits only the runs that overlap its period.
const schema = `
CREATE TABLE mark (
	singleton INTEGER PRIMARY KEY CHECK (singleton = 1),
	cluster_id TEXT NOT NULL, restore INTEGER NOT NULL, complete_through INTEGER NOT NULL);
INSERT INTO mark VALUES (1, '', 0, 0);

CREATE TABLE jobs (
	id INTEGER PRIMARY KEY, batch INTEGER NOT NULL,
	uid INTEGER NOT NULL, account TEXT NOT NULL, name TEXT NOT NULL, state INTEGER NOT NULL,
	submit_ns INTEGER NOT NULL, start_ns INTEGER NOT NULL, end_ns INTEGER NOT NULL,
	array_id INTEGER NOT NULL, array_indexes TEXT NOT NULL, first_index INTEGER NOT NULL, last_index INTEGER NOT NULL,
	outputs_blob TEXT NOT NULL);
CREATE INDEX jobs_by_batch ON jobs (batch);
CREATE INDEX jobs_by_user ON jobs (uid, id, end_ns, submit_ns);
CREATE INDEX jobs_by_array ON jobs (array_id, id, first_index, last_index) WHERE array_id > 0;

CREATE TABLE records (id INTEGER PRIMARY KEY, record BLOB NOT NULL);

CREATE TABLE usage (id INTEGER PRIMARY KEY, start_ms INTEGER NOT NULL, end_ms INTEGER NOT NULL, record BLOB NOT NULL);

CREATE TABLE blocks (
	block INTEGER PRIMARY KEY, batch INTEGER NOT NULL, first_submit_ns INTEGER NOT NULL, last_end_ns INTEGER NOT NULL,
	node_ns REAL NOT NULL, failures REAL NOT NULL);

CREATE TABLE blobs (sha256 TEXT NOT NULL UNIQUE, data BLOB);
CREATE TABLE blob_owners (
	sha256 TEXT NOT NULL, uid INTEGER NOT NULL, batch INTEGER NOT NULL, PRIMARY KEY (sha256, uid)) WITHOUT ROWID;
CREATE INDEX blob_owners_by_batch ON blob_owners (batch);

CREATE TABLE audit (number INTEGER PRIMARY KEY, batch INTEGER NOT NULL, time_ns INTEGER NOT NULL, record BLOB NOT NULL);
CREATE INDEX audit_by_batch ON audit (batch);
CREATE INDEX audit_by_time ON audit (time_ns);
`

// environmentSchema has the owners of the blobs that expire before their batch. A blob stays while this table or blob_owners names it.
//
// The table is empty below level.BoundedSecrets, so a release that does not know it can use the file, and schemaVersion stays.
const environmentSchema = `
CREATE TABLE IF NOT EXISTS environment_owners (
	sha256 TEXT NOT NULL, uid INTEGER NOT NULL, batch INTEGER NOT NULL, expire_ns INTEGER NOT NULL, PRIMARY KEY (sha256, uid)) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS environment_owners_by_batch ON environment_owners (batch);
CREATE INDEX IF NOT EXISTS environment_owners_by_expiry ON environment_owners (expire_ns);
`
