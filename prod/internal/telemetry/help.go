package telemetry

// helpTexts holds the help text of every metric that is recorded through rt.Meter, by name. Gauges that are
// computed on each scrape get theirs when they are registered. A test compares this table with the source code.
var helpTexts = map[string]string{
	"anti_entropy_bytes_total":  "Bytes that anti-entropy transferred.",
	"anti_entropy_rounds_total": "Number of anti-entropy rounds.",
	"anti_entropy_rows_total":   "Number of missing rows that anti-entropy received or sent.",
	"assertion_failures_total":  "Number of violated invariants, each of which is a bug.",

	"block_buffer_waits_total":            "Number of waits for a block buffer, by pool.",
	"block_coded_fallbacks_total":         "Number of blocks sent as copies after their fragments missed the quorum.",
	"block_coded_writes_total":            "Number of blocks that this node sent as erasure-coded fragments.",
	"block_corrupt_total":                 "Number of blocks found not to match their hash.",
	"block_deduplicated_bytes_total":      "Uploaded bytes that were not sent because the bucket already held them.",
	"block_duplicates_total":              "Number of blocks that this node received although it had them.",
	"block_forward_backlog_bytes":         "Size of the copies that this node has yet to forward, in bytes.",
	"block_forward_backlog_seconds":       "Estimated time to forward the backlog of copies; 0 if unknown.",
	"block_forwarded_total":               "Number of block copies that this node forwarded to other replicas.",
	"block_forwards_dropped_total":        "Number of block copies left to resync instead of being forwarded.",
	"block_read_hedges_total":             "Number of block reads also sent to another replica because one was slow.",
	"block_removed_bytes_total":           "Size of the unreferenced blocks that were deleted, in bytes.",
	"block_removed_total":                 "Number of unreferenced blocks that were deleted.",
	"block_repaired_total":                "Number of damaged or missing blocks found by a scrub and fetched again.",
	"block_resync_bytes_total":            "Size of the missing blocks that resync fetched, in bytes.",
	"block_reused_bytes_total":            "Size of the missing blocks that resync found on the local disks, in bytes.",
	"block_reused_total":                  "Missing blocks that resync found on the local disks.",
	"block_resync_total":                  "Number of missing blocks that resync fetched.",
	"block_slow_client_disconnects_total": "Number of slow clients disconnected to free memory when spooling failed.",
	"block_slow_replicas_total":           "Number of background block writes cancelled to free their buffers.",
	"block_spooled_total":                 "Number of blocks of slow clients that were spooled to disk.",
	"block_stripes_total":                 "Number of block stripes transferred over parallel connections.",
	"block_trimmed_total":                 "Number of copies that this node replaced with erasure-coded fragments.",
	"block_write_hedges_total":            "Number of blocks also sent to another replica because one was slow.",

	"clock_offset_seconds":      "Offset of this node's clock from the median of the other nodes.",
	"connections":               "Number of open connections, by listener.",
	"connections_evicted_total": "Number of idle connections closed in favor of new ones.",
	"connections_refused_total": "Number of new connections rejected at a listener's limit.",

	"disk_bytes_total":        "Bytes read from and written to the block disks.",
	"disk_failed_syncs_total": "Number of failed fsync calls on the block disks.",
	"disk_failures_total":     "Number of block disks taken out of service.",
	"disk_sync_seconds":       "Duration of fsync calls on the block disks.",

	"future_timestamps_rejected_total": "Number of rows and responses rejected for timestamps in the future.",

	"job_blocked":                      "1 if a background job is blocked by an error, otherwise 0.",
	"job_bytes_total":                  "Bytes that a background job has processed.",
	"job_completed_units":              "Units of work that a background job has completed.",
	"job_paused":                       "1 if a background job is paused, otherwise 0.",
	"job_speed_limit_bytes_per_second": "Speed limit of a background job, in bytes per second.",
	"job_units":                        "Units of work that a background job has in total.",

	"k2v_request_seconds": "Duration of K2V requests, except long polls.",
	"k2v_requests_total":  "Number of K2V requests, by operation and HTTP status.",

	"lifecycle_expired_total":          "Number of objects, versions and uploads that lifecycle rules deleted.",
	"lifecycle_transition_bytes_total": "Size of the versions that lifecycle rules transitioned.",
	"lifecycle_transitions_total":      "Number of versions that lifecycle rules transitioned.",
	"lookups_throttled_total":          "Number of rate-limited lookups of unknown access keys and buckets.",

	"mail_deliveries_total":           "Number of deliveries to local mail recipients, by reply code.",
	"mail_logins_total":               "Number of mail logins, by protocol and status.",
	"metadata_checkpoint_seconds":     "Duration of the metadata store's checkpoints.",
	"metadata_commit_seconds":         "Duration of the metadata store's commits.",
	"metadata_compaction_bytes_total": "Bytes copied to compact the metadata store, by kind of file.",

	"notifications_dropped_total": "Number of event notifications discarded without delivery.",

	"object_orphans_released_total": "Number of block references released because their owner does not exist.",
	"object_reclaimed_total":        "Number of deleted or overwritten versions and parts released for removal.",
	"offline_reads_total":           "Number of requests that this node served from its own copy while cut off.",

	"panics_total": "Number of recovered panics, each of which is a bug.",

	"quorum_background_dropped_total": "Number of background writes cancelled because too many were pending.",
	"quorum_failures_total":           "Number of operations that failed because too few replicas responded.",

	"rebalance_dropped_rows_total":   "Number of rows that this node dropped after layout migrations.",
	"rebalance_received_bytes_total": "Bytes of rows that layout migrations copied to this node.",
	"rebalance_received_rows_total":  "Number of rows that layout migrations copied to this node.",
	"rebalance_receivers":            "Number of nodes that are copying from this node for a layout migration.",
	"relayed_bytes_total":            "Bytes that this node relayed between other nodes.",
	"replication_lag_seconds":        "Age of the oldest change in a bucket's replication backlog.",
	"replication_pending_changes":    "Number of changes in a bucket's replication backlog.",
	"requests_throttled_total":       "Number of requests rejected by a per-client rate limit.",

	"rpc_accept_errors_total":              "Number of failures to accept a connection from another node.",
	"rpc_bandwidth_limit_bytes_per_second": "Current limit on the traffic with other zones; 0 if there is none.",
	"rpc_call_seconds":                     "Duration of calls to replicas, including this node, by method.",
	"rpc_connections":                      "Number of open connections with other nodes.",
	"rpc_dial_errors_total":                "Number of failures to connect to another node.",
	"rpc_failed_calls_total":               "Number of failed calls to replicas, by method and kind of failure.",
	"rpc_link_queue_delay_seconds":         "One-way queueing delay of the bulk data to a node in a distant zone.",
	"rpc_link_rate_bytes_per_second":       "Current rate of the bulk data to a node in a distant zone.",
	"rpc_overloaded_total":                 "Number of calls from other nodes rejected because of overload.",
	"rpc_peer_call_seconds":                "Duration of calls to another node, by peer and traffic class.",
	"rpc_queued_bytes":                     "Bytes queued for sending to other nodes.",
	"rpc_received_bytes_total":             "Bytes received from other nodes.",
	"rpc_rtt_seconds":                      "Smoothed round-trip time to another node.",
	"rpc_sent_bytes_total":                 "Bytes sent to other nodes.",
	"rpc_uplink_capacity_bytes_per_second": "Measured rate of the uplink; 0 unless it was saturated recently.",
	"rpc_uplink_queue_delay_seconds":       "Delay in the uplink's queue during transfers.",

	"s3_received_bytes_total": "Bytes of object data received from S3 clients.",
	"s3_request_seconds":      "Duration of S3 requests, by operation.",
	"s3_requests_total":       "Number of S3 requests, by operation and HTTP status.",
	"s3_sent_bytes_total":     "Bytes of response bodies sent to S3 clients.",
	"slow_requests_total":     "Number of S3 and K2V requests that exceeded log.slow_request, by cause.",

	"table_read_repairs_total":       "Number of rows sent by read repair.",
	"table_part_mismatches_total":    "Number of rows that the scrub found without their content, or the reverse.",
	"table_discarded_rows_total":     "Number of rows that were given up because no replica could repair them.",
	"table_repaired_rows_total":      "Number of unreadable rows that were replaced from other replicas.",
	"table_tombstones_removed_total": "Number of tombstones removed by garbage collection.",
	"table_unreadable_rows_total":    "Number of rows that failed their checksum.",
	"table_unsupported_rows_total":   "Number of times that a row had a format unknown to this version.",
	"table_writebacks_total":         "Number of rows that monotonic reads wrote back before responding.",

	"throttled_writes_total": "Number of writes delayed or rejected because metadata disks could not keep up.",

	"worker_restarts_total": "Number of background tasks restarted after a panic.",
}
