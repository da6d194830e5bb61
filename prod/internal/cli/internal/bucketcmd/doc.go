// Package bucketcmd implements the commands for buckets and their settings, webhooks and object lock.
package bucketcmd
