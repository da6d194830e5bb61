// Package backupcmd implements granary backup, and the restore that granary init --from runs.
package backupcmd
