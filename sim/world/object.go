package world

import (
	"context"
	"io"
	"strings"

	"granary/core/node"
	"granary/core/s3/ssec"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// plainBody is a body without checksums.
type plainBody struct{ io.Reader }

// Sums returns a fixed ETag.
func (plainBody) Sums() (object.BodyDigests, error) { return object.BodyDigests{ETag: "etag"}, nil }

// SSEC returns no key.
func (plainBody) SSEC() *ssec.Key { return nil }

// PutPlain stores a small object named "key", without an S3 request. It must run in a task of the node.
func PutPlain(ctx context.Context, n *node.Node, b bucket.Bucket) error {
	data := strings.NewReader("content")
	_, err := n.Objects().Put(ctx, &b, "key", nil, data.Size(), plainBody{data}, object.WriteOptions{})
	return err
}
