// Package compat tests that this build can use the data directories of every release. It consists only of tests.
//
// Each directory testdata/RELEASE holds fixtures that the release's own binary wrote. A fixture is an archive of
// data directories, NAME.tar.zst, and a manifest of their content, NAME.json:
//
//   - plain is a single node without encryption. It alone has mail and, from 0.2.0, passwords, a passkey, a trash
//     and a recovery hold. From 0.3.0, one of its packs has a hole, which the archive keeps as zeros. From 0.4.0, it
//     has purged mail, and records of backups.
//   - encrypted is a single node with encryption at rest and two block disks, of which one holds a snapshot. From
//     0.3.0, it has a backlog of bucket replication, whose destination does not exist. From 0.4.0, it was
//     created from a backup.
//   - coded is three nodes with the erasure code 2+1. Encrypted fragments would make the archive too large.
//   - backup, from 0.4.0, has no data directory. It is a backup repository with two runs of plain, which TestBackups
//     restores.
//
// The nodes were killed, so their last writes exist only in the write-ahead log. No node has lost data or a full disk,
// so the records of those states are not covered.
//
// Fixtures never change, and SHA256SUMS pins them. If TestFixtures fails, users' disks would fail in the same way:
// fix the program. "make fixtures RELEASE=X.Y.Z" adds those of a new release. The test takes its expectations from
// the manifests, so the generator is free to cover new features.
//
// The test does not depend on the machine or the date:
//
//   - The nodes keep advertising their original peer addresses, which the test maps to free ports.
//   - The configuration has only relative paths, and the archives record no owners.
//   - The test confirms the date, as an operator must after a long downtime.
//   - Retentions, credentials and open uploads last 99 years, and lifecycle rules match no object.
//   - The files in a trash have legal holds, which keep them from expiring.
//   - Console sessions last at most 90 days, so the only one in a manifest is signed out. Once it has expired too, the
//     test shows only that the row that records the sign-out is readable.
//
// Nothing in a fixture is secret. Master keys, data keys, node keys, the main access key, the SSE-C key, passwords,
// the backup's passphrase and the passkey derive from a public constant. The other secrets are random, because only the
// program can choose them.
//
// This package is not public API, and may change at any time.
package compat
