// Package repository stores backups in a Kopia repository, in a directory or on an S3 endpoint. It is the only
// package that imports Kopia, and knows nothing about clusters.
//
// A backup is a sequence of runs. To add one, call [Repository.Begin], and then:
//
//  1. Store content with [Writer.WriteContent], or reuse an earlier [ContentID] if [Writer.HasContent] allows it.
//  2. Add all of the run's content to a [Tree]. Only that content is checked, survives pruning, and is visible to the
//     kopia program.
//  3. Describe the run in named files, which [Writer.CreateFile] streams.
//  4. Call [Writer.Commit].
//
// DESIGN.md has the layout and the invariants.
package repository
