// Package telemetry provides the production [Log], based on log/slog, the Prometheus [Meter], and the
// [AuditLog]. Log is rate-limited per message, and Meter limits the number of series per metric.
//
// Logging and recording metrics never fail the caller. Misuse, such as one metric name with two types or two
// sets of labels, is logged once and the sample is dropped.
package telemetry
