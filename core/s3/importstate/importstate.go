// Package importstate defines what an import stores in its destination: bucket tags for its state, and a mark on each
// copy. The importer writes them, and the S3 endpoint hides them from clients and protects them.
//
// Source: prod/internal/importer/DESIGN.md.
//
// This package is not public API, and may change at any time.
package importstate

import (
	"slices"
	"strings"

	"granary/core/s3/tagging"
)

// TagPrefix starts the names of all bucket tags of imports.
const TagPrefix = "granary-import-"

// The values of the tag that holds the state of an import.
const (
	// Running means that the next run could not tell a deleted key from one that has yet to be copied.
	Running = "running"
	// Finished means that the move has ended, so that another run only compares.
	Finished = "finished"
	// Stopped is like Finished, but the import was still Running, so any absent key may be a deleted copy.
	Stopped = "stopped"
)

// HeaderMark is the header that identifies an object as the copy of a particular import. It is stored only from a
// request that bypasses read-through, and only the importer interprets its value.
const HeaderMark = "X-Granary-Import"

// MarkMax is the maximum length of HeaderMark in bytes.
const MarkMax = 64

// IsTag reports whether a bucket tag belongs to an import.
func IsTag(tag tagging.Tag) bool { return strings.HasPrefix(tag.Key, TagPrefix) }

// ImportTags returns those of a bucket's tags that belong to imports.
func ImportTags(tags tagging.Set) tagging.Set {
	return slices.DeleteFunc(slices.Clone(tags), func(tag tagging.Tag) bool { return !IsTag(tag) })
}

// ClientTags returns those of a bucket's tags that belong to no import.
func ClientTags(tags tagging.Set) tagging.Set { return slices.DeleteFunc(slices.Clone(tags), IsTag) }

func isRunningTag(tag tagging.Tag) bool { return IsTag(tag) && tag.Value == Running }

// IsRunning reports whether a bucket's tags record a running import.
func IsRunning(tags tagging.Set) bool { return slices.ContainsFunc(tags, isRunningTag) }

// Finish returns a bucket's tags with all running imports recorded as stopped.
func Finish(tags tagging.Set) tagging.Set {
	tags = slices.Clone(tags)
	for n, tag := range tags {
		if isRunningTag(tag) {
			tags[n].Value = Stopped
		}
	}
	return tags
}
