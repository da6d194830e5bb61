// Package wal implements a write-ahead log. Append makes a record durable with a single sync.
//
// The log is a sequence of segments. The caller seals a segment and applies its records elsewhere while
// appending to the next one. At most two segments are therefore live, and they alternate between two files.
// Files are preallocated with zeros and reused, so that a sync writes only the record and no file metadata.
//
// The tests cite these rules:
//
//  1. Replay returns, in order, every record whose Append returned nil. It may also return the complete
//     record of an Append that a crash interrupted.
//  2. Corruption is an error if an intact record follows it. Otherwise it cannot be told from an interrupted
//     Append, and ends the log. A crash tears only the last record, but a disk that loses the last block of the log
//     silently takes all records in it.
//  3. Records of another log, or of an earlier segment in the same file, are ignored. Replay lists the files of
//     another log, and judges each file by the same read that yields its records.
//  4. A page that the drive cannot read never ends the log. It is an error if it may hold a record, and is ignored if
//     the readable pages show that the segment ends before it.
//  5. Append fails if the previous record is gone from its file, as after a rollback of the file system, or if
//     another file has taken the place of the one that it writes to. If that was deleted, Append restores it or fails.
//
// A record is a header followed by the payload, padded to 4 bytes. The header holds the payload's length, its
// CRC-32C, and a CRC-32C over those two fields, the log ID, the segment number and the record's offset. All
// numbers are little-endian. The first record of a segment holds the length of the previous segment.
package wal
