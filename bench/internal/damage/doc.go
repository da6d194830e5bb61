// Package damage implements "bench damage", which starts real nodes on damaged directories and checks five
// rules:
//
//  1. Do no harm. Starting a node and leaving it running never reduces what granary salvage can recover from
//     its directories and snapshots.
//  2. Tell the truth. Every acknowledged object reads correctly, or the damage has been reported. No node's status
//     is healthy while any node knows of damage or cannot store an object. A failed read counts as knowledge, and
//     so does a start without some block files or packs.
//  3. Name a remedy that works. After an operator has followed the advice of the refusals and warnings, the
//     cluster is healthy and serves every object that salvage found before the start.
//  4. Come back unaided if nothing is lost. A late file system is taken when it appears, a read-only or full
//     disk serves reads, and the files of other programs are left alone.
//  5. Lose only what is touched. After damage to block files or packs, salvage finds every object whose block file
//     or record has the same bytes as before. By rule 3, the cluster then serves it.
//
// A cell of the matrix is one kind of damage to one target, on a single node, on one node of three, or on all
// three. The targets are the kinds of files and folders that real nodes have written, so a new kind is tested
// without being listed here. The settings of the cells are drawn so that every pair of values occurs.
//
// Most kinds of damage strike a stopped node. Those named "live" strike a running one (live.go), and four are edits of
// its disk settings (disksettings.go). Those that need a pack are in packs.go.
//
// Each cell runs in a process with its own user, mount and network namespaces. It can therefore mount file
// systems, and start a copy of a prepared cluster under the original paths and ports. Its nodes are subject
// to file modes even if root runs the command. The binary is built with shorter intervals, so that snapshots
// rotate and garbage is collected within seconds, and it writes both packs and block files; see build.go.
//
// The matrix does not produce I/O errors, and damages one file at a time. It compares only current S3
// objects, because salvage does not export K2V items.
package damage
