//! The tables in the sqlite files of `pyro4-ns` and `pyro5-ns`.

/// The first bytes of every sqlite file.
pub const MAGIC: &[u8] = b"SQLite format 3\0";

/// The one table of the format `dbm.sqlite3`, with the columns `key` and `value`.
pub const DICT: &str = "Dict";

/// The table that every file of `-s sql:FILE` has.
pub const NAMES: &str = "pyro_names";

/// The tables as both families create them.
pub const SCHEMA: &str = "
    CREATE TABLE pyro_names (
        id integer PRIMARY KEY,
        name nvarchar NOT NULL UNIQUE,
        uri nvarchar NOT NULL
    );
    CREATE TABLE pyro_metadata (
        object integer NOT NULL,
        metadata nvarchar NOT NULL,
        FOREIGN KEY(object) REFERENCES pyro_names(id)
    );";
