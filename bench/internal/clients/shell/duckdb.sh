# DuckDB with its httpfs extension. Sourced by main.sh; ../DESIGN.md says what the functions do.
# conda-forge builds the extension itself, so it lacks the signature of DuckDB's makers.
duckdb() { CONDA_PREFIX=$CACHE/duckdb "$CACHE/duckdb/bin/duckdb" -unsigned -bail -csv -noheader "$@"; }

version() { duckdb --version | sed 's/^v\([^ ]*\).*/\1/'; }
roundtrip() {
	result=$(duckdb <<SQL | tail -n 1
LOAD httpfs;
CREATE SECRET (TYPE s3, KEY_ID '$AWS_ACCESS_KEY_ID', SECRET '$AWS_SECRET_ACCESS_KEY', REGION '$AWS_REGION',
	ENDPOINT '${AWS_ENDPOINT_URL#http://}', URL_STYLE 'path', USE_SSL false);
CREATE TABLE t AS SELECT i, i % 4 AS part, md5(i::text) AS text FROM range(100000) r(i);
COPY t TO 's3://$BUCKET/t' (FORMAT parquet, PARTITION_BY (part));
CREATE TABLE back AS SELECT i, part, text FROM 's3://$BUCKET/t/*/*.parquet';
SELECT (SELECT count(*) FROM back), (SELECT count(*) FROM (FROM t EXCEPT FROM back));
SQL
	)
	[ "$result" = 100000,0 ] || { echo "rows read and rows missing: $result" && exit 1; }
}
