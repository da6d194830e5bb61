// Package backupcmd implements the command that backs up the configuration, and reads its files.
package backupcmd
