package ingest

import (
	"context"
	"errors"
	"net/url"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// copySource is a parsed x-amz-copy-source header.
type copySource struct {
	bucket  string
	key     object.Key
	version string // version ID as sent; empty for the current version
}

// parseCopySource parses bucket/key or /bucket/key. The value is escaped like a query, so unlike in a path, +
// means a space. Access point ARNs are rejected.
func parseCopySource(value string) (copySource, error) {
	bad := func(message string) (copySource, error) {
		return copySource{}, s3err.InvalidArgument("x-amz-copy-source", s3err.Sanitize(value), message)
	}

	path, query, _ := strings.Cut(value, "?")
	version, ok := strings.CutPrefix(query, "versionId=")
	if ok && version == "" {
		return bad("The version ID must not be empty.")
	}
	if !ok && strings.Contains(value, "?") {
		return bad("A question mark in a key must be escaped as %3F.")
	}

	if strings.HasPrefix(path, "arn:") {
		return bad("Access points are not supported: specify bucket/key.")
	}
	path, err := url.QueryUnescape(path)
	if err != nil {
		return bad("The copy source contains a malformed percent escape.")
	}

	name, key, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	if name == "" || key == "" {
		return bad("The copy source must have the form bucket/key.")
	}
	if err := bucket.CheckName(name); err != nil {
		return copySource{}, s3err.Wrap("InvalidBucketName", "", err).AddDetail("BucketName", s3err.Sanitize(name))
	}
	return copySource{bucket: name, key: object.Key(key), version: version}, request.CheckObjectKey(key)
}

// ResolveCopySource looks up the source of a copy and checks that the access key may read it. use describes
// the access to the source bucket, for RunCopy.
func (in *Ingester) ResolveCopySource(w *response.Writer, r *request.Request,
	a *access.Authorization) (src object.CopySource, use bucket.RequestAuthorization, err error) {
	values := r.Headers["X-Amz-Copy-Source"]
	if len(values) != 1 {
		return src, use, s3err.InvalidArgument("x-amz-copy-source", "", "The header must not be repeated.")
	}
	s, err := parseCopySource(values[0])
	if err != nil {
		return src, use, err
	}

	from := a.Bucket
	if s.bucket != from.Name {
		if from, err = a.FindOtherBucket(s.bucket); errors.Is(err, bucket.ErrNoSuchBucket) {
			return src, use, s3err.Wrap("NoSuchBucket", "The source bucket does not exist.", err).
				AddDetail("BucketName", s.bucket)
		} else if err != nil {
			return src, use, err
		}
	}

	version := access.NormalizeVersion(&from, s.version)
	action, tags := access.ActionForVersion("s3:GetObject", version), a.LazyTags(&from, s.key, version)
	if err := a.Evaluate(&from, action, s.key, r.Headers, tags); err != nil {
		return src, use, err
	}
	if err := a.CheckExpectedOwner(from, "X-Amz-Source-Expected-Bucket-Owner"); err != nil {
		return src, use, err
	}

	if err := in.Imports.CheckImported(r, a, &from, s.key); err != nil {
		return src, use, err
	}

	// The conditions and the tags are checked against the object that the copy actually reads.
	k, err := r.ParseCopyPreconditions()
	if err != nil {
		return src, use, err
	}
	check := func(info object.Info) error {
		if failed := k.FailedHeader(&info, r.Env.Wall()); failed != "" {
			return s3err.New("PreconditionFailed", "").AddDetail("Condition", "x-amz-copy-source-"+failed)
		}
		// As in S3, CopyObject does not name a null version as its source.
		id := response.VersionIDOf(&from, info.VersionName)
		if id != "" && (id != object.NullVersion || r.Op == operation.UploadPartCopy) {
			w.SetHeader("X-Amz-Copy-Source-Version-Id", id)
		}
		return a.RecheckIfTagsChanged(&from, action, &info, tags)
	}

	use = bucket.RequestAuthorization{Caller: a.Caller, Bucket: from, Writes: true}
	use.Allowed = func(who *identity.Caller, b *bucket.Bucket) bool {
		return a.EvaluateFor(who, b, action, s.key, r.Headers, tags.Snapshot()) == nil
	}
	return object.CopySource{
		Bucket:  from.ID,
		Key:     s.key,
		Version: version,
		Check:   check,
		SSEC:    r.SourceSSEC,
	}, use, nil
}

// RunCopy runs a server-side copy while sending keep-alive whitespace to the client, and cancels it if access
// to the copy source is revoked.
func RunCopy(w *response.Writer, a *access.Authorization, source bucket.RequestAuthorization,
	work func(context.Context) error) error {
	return w.RunWithKeepAlive(func() error { return a.RunWhileAllowed(source, work) })
}

// CopySourceError rewrites the errors that concern the source of a copy so that they refer to it.
func CopySourceError(err error, src *object.CopySource) error {
	switch f := s3err.From(err, true); f.Name {
	case "NoSuchKey":
		return s3err.Wrap(f.Name, "The copy source does not exist.", err).AddDetail("Key", string(src.Key))
	case "NoSuchVersion":
		return s3err.Wrap(f.Name, "", err).AddDetail("Key", string(src.Key)).
			AddDetail("VersionId", s3err.Sanitize(src.Version))
	case "MethodNotAllowed":
		return s3err.Wrap("InvalidRequest", "The version ID of the copy source refers to a delete marker.", err)
	case "EntityTooLarge":
		return s3err.Wrap("InvalidRequest", "The copy source is larger than 5 GiB: use a multipart copy.", err)
	}
	return err
}
