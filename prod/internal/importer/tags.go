package importer

import (
	"context"
	"encoding/xml"
	"fmt"
	"maps"
	"slices"
	"strings"

	s3client "granary/core/s3/client"
	"granary/core/s3/importstate"
	"granary/core/s3/tagging"
)

// importTagsMax is the number of tags of imports at which a bucket accepts no further source. One is soleWriterTag.
const importTagsMax = 41

// isOwnTag reports whether a tag belongs to the task's source.
func (t *BucketTask) isOwnTag(tag tagging.Tag) bool {
	return strings.HasPrefix(tag.Key, t.objectWatermark.tag)
}

// stageTag gives a tag of the destination a value for the next saveTags. An empty value removes it.
func (t *BucketTask) stageTag(name, value string) {
	if t.tags[name] != value {
		t.tags[name], t.stagedTags[name] = value, true
	}
}

// saveTags writes the staged tags in one request, which costs several round trips between zones.
func (i *Importer) saveTags(ctx context.Context, m *BucketTask) error {
	if len(m.stagedTags) == 0 || m.isFinished {
		return nil
	}
	defer clear(m.stagedTags)
	return retry(ctx, i.env, func() error {
		tags, err := readBucketTags(ctx, m.To)
		if err != nil {
			return err
		}
		// A new import leaves room for the further tags of those that have begun.
		isNew := !slices.ContainsFunc(tags, m.isOwnTag)
		if isNew && len(slices.DeleteFunc(importstate.ImportTags(tags), isSampleTag)) >= importTagsMax {
			return refuse("it has too many tags of other imports: remove some that start with " +
				importstate.TagPrefix + " with granary bucket tags")
		}

		tags = slices.DeleteFunc(tags, func(tag tagging.Tag) bool { return m.stagedTags[tag.Key] })
		for _, name := range slices.Sorted(maps.Keys(m.stagedTags)) {
			if value := m.tags[name]; value != "" {
				tags = append(tags, tagging.Tag{Key: name, Value: value})
			}
		}
		// Samples make room for the other tags, because a directory is also recognized by its copies.
		for len(tags) > importTagsMax && slices.ContainsFunc(tags, isSampleTag) {
			n := slices.IndexFunc(tags, isSampleTag)
			tags = slices.Delete(tags, n, n+1)
		}
		return writeBucketTags(ctx, m.To, tags)
	})
}

func isSampleTag(tag tagging.Tag) bool {
	return importstate.IsTag(tag) && strings.HasSuffix(tag.Key, suffixSample)
}

func parseBucketTags(raw []byte) (tagging.Set, error) {
	var doc s3client.TaggingDocument
	if err := xml.Unmarshal(raw, &doc); err != nil {
		return nil, permanentError{fmt.Errorf("malformed document: %w", err)}
	}
	return doc.Tags, nil
}

func readBucketTags(ctx context.Context, b *Bucket) (tagging.Set, error) {
	raw, _, err := b.GetSubresource(ctx, "tagging")
	if s3client.IsAbsent(err) {
		return nil, nil
	}
	if err != nil || raw == nil {
		return nil, err
	}
	return parseBucketTags(raw)
}

func writeBucketTags(ctx context.Context, b *Bucket, tags tagging.Set) error {
	raw, err := xml.Marshal(s3client.TaggingDocument{Tags: tags})
	if err == nil {
		_, err = b.PutSubresource(ctx, "tagging", raw)
	}
	return err
}

// removeWatermarkTags returns a tagging document without watermarks. They describe the history of one bucket, so an
// import neither compares nor copies them.
func removeWatermarkTags(raw []byte) ([]byte, error) {
	tags, err := parseBucketTags(raw)
	if err != nil {
		return nil, err
	}
	return xml.Marshal(s3client.TaggingDocument{Tags: importstate.ClientTags(tags)})
}

// replaceBucketTags gives a bucket the tags of a document, and keeps its watermarks.
func replaceBucketTags(ctx context.Context, b *Bucket, raw []byte) error {
	tags, err := parseBucketTags(raw)
	if err != nil {
		return err
	}
	current, err := readBucketTags(ctx, b)
	if err != nil {
		return err
	}
	return writeBucketTags(ctx, b, append(tags, importstate.ImportTags(current)...))
}
