// Package diskfs is the production [block.Disk]. It stores blocks on a local file system, as records in packs
// (see package pack) if Options.UsePacks and the file system allow that, and otherwise in one file each.
//
//	root/
//	  DISK            the format number and the disk's ID, to distinguish it from an empty mount point;
//	                  if encrypted, also a key check and the wrapped data key (see marker.go)
//	  LOCK            locked by the process that uses the disk
//	  tmp/            files being written; Open completes or removes them, but no files of other programs
//	  blocks/00..ff/  block files, named by their hash in hexadecimal and grouped by its first byte
//	  packs/          packs and their index
//	  snapshot/       a copy of the node's metadata, if package datadir keeps one here
//
// With Options.Encryption, a file or record consists of separately encrypted 64 KiB pieces (see package encryption).
//
// For a block file, Write creates a temporary file, writes and syncs it, renames it into its directory, and syncs
// the directory. Open creates those directories and syncs their parents, so Write never creates one.
//
// The tests cite these rules:
//
//  1. After a crash at any point, a block has either its complete old content or its complete new
//     content, and the new content if Write has returned.
//  2. Every block visible on an open disk is durable. Open syncs all directories, because the previous
//     process may have been killed between a rename and the directory sync.
//  3. Writes to the same directory share a sync, but only a sync that started after their renames.
//  4. A failed sync is never retried, because the kernel may have dropped the dirty pages and would then
//     report success. The disk rejects all further writes, including concurrent ones whose own sync
//     succeeded, and calls Options.Failed. The exception is a temporary file or a pack whose sync fails for
//     lack of space: the file is removed or the pack is ended, and the disk is reported as full.
//  5. Write fails if free space would fall below the reserve, so that metadata updates and removals keep
//     working. The check ignores concurrent writes, which amount to at most WritesMax files. Inodes have a
//     reserve too. After a refusal for space, the disk is full whatever statfs reports; see [Quota].
//     Compaction may borrow a part of the reserve.
//  6. A directory that does not contain the expected disk is rejected and left unmodified.
//  7. A disk whose file system or permissions refuse a change serves reads, and rejects all changes until Usage
//     finds every directory writable. If it is opened in that state, the syncs of rule 2 wait until then.
//  8. If another directory takes the place of the root, even a copy of it, no block is written or removed there, and
//     none is reported as missing. A change that is in progress is completed on the original disk. The same
//     holds during Open, which fails unless the disk is at its path in the end.
//  9. A record hides the block's file. So a block that has a record is replaced only by another record, and its file is
//     removed durably before the record is.
//  10. The DISK file has format 3, which version 0.2 refuses, before the first pack exists, and no earlier.
//     Likewise, it has format 4, which version 0.5 refuses, before the first block is encrypted with
//     ChaCha20-Poly1305.
//  11. No file is opened through a symbolic link, because a disk may have been in other hands. Links to directories
//     are followed.
//  12. Open removes a temporary file only if it holds no intact block, or if the block's own file is at least as good.
//
// Each durable step has a failpoint before and after it (see package failpoint).
package diskfs
