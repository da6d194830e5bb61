// Package backup copies a whole cluster into a repository, and restores it into a new cluster, a running cluster or
// a directory. It runs only in the process of a command, and reaches the cluster through the admin API.
//
// Package repository stores the runs, and package contents reads and writes the versions and items of a bucket. This
// package decides what a run contains, and compares it with the previous one. DESIGN.md has the format and the rules.
package backup
