package request

import (
	"net/url"
	"strconv"
	"strings"
	"unicode/utf8"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/s3err"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// URL returns the URL of the object as the client addressed it.
func (r *Request) URL() string {
	scheme := "http://"
	if r.HTTP.TLS != nil {
		scheme = "https://"
	}
	return scheme + r.HTTP.Host + r.Path
}

// ParseTarget parses the query parameters, bucket name and object key of the request.
func (r *Request) ParseTarget() error {
	var err error
	if r.Params, err = ParseParams(r.Query); err != nil {
		return err
	}
	if err := r.hoistHeaderParams(); err != nil {
		return err
	}
	return r.parseBucketAndKey()
}

// parseBucketAndKey extracts the bucket name and object key from the host and path, and validates them.
func (r *Request) parseBucketAndKey() error {
	raw, ok := strings.CutPrefix(r.Path, "/")
	if !ok {
		return s3err.New("InvalidURI", "")
	}

	name := r.VirtualHostBucket()
	var nameErr error
	if name == "" {
		name, raw, _ = strings.Cut(raw, "/")
		name, nameErr = url.PathUnescape(name)
	}

	key, keyErr := url.PathUnescape(raw)
	switch {
	case nameErr != nil || keyErr != nil:
		return s3err.New("InvalidURI", "")
	case name == "" && key != "":
		return s3err.New("InvalidBucketName", "")
	case name == "":
		return nil
	}

	// The names are set before they are validated, so that the logs show them.
	r.Level = operation.AtBucket
	r.BucketName = name
	r.Key = object.Key(key)
	if err := bucket.CheckName(name); err != nil {
		return s3err.Wrap("InvalidBucketName", "", err).AddDetail("BucketName", s3err.Sanitize(name))
	}
	if key == "" {
		return nil
	}
	r.Level = operation.AtObject
	return CheckObjectKey(key)
}

// CheckObjectKey checks that an object key is valid UTF-8 and not too long.
func CheckObjectKey(key string) error {
	if len(key) > object.KeyMax {
		f := s3err.New("KeyTooLongError", "").AddDetail("Size", strconv.Itoa(len(key)))
		return f.AddDetail("MaxSizeAllowed", strconv.Itoa(object.KeyMax))
	}
	if !utf8.ValidString(key) {
		return s3err.New("InvalidURI", "The key is not valid UTF-8.")
	}
	return nil
}

// VirtualHostBucket returns the bucket of a virtual-hosted-style request, or "" for a path-style request.
func (r *Request) VirtualHostBucket() string {
	host := (&url.URL{Host: r.HTTP.Host}).Hostname()
	for _, root := range r.Domains {
		n := len(host) - len(root) - 1
		if n > 0 && host[n] == '.' && strings.EqualFold(host[n+1:], root) {
			return strings.ToLower(host[:n])
		}
	}
	return ""
}

// SelectOperation determines the S3 operation from the method, the resource level, the sub-resource parameter and
// the copy source header.
func (r *Request) SelectOperation() error {
	_, hasCopySource := r.Headers["X-Amz-Copy-Source"]
	errMethod := func(message string) error {
		return s3err.New("MethodNotAllowed", message).AddDetail("Method", s3err.Sanitize(r.HTTP.Method))
	}

	// Every parameter is examined, so that a request with two sub-resources is not taken for one of them.
	var chosen *operation.Operation
	for _, p := range r.Params {
		if !operation.IsSubresource(p.Name) {
			continue
		}
		op := operation.Find(r.HTTP.Method, r.Level, p.Name, hasCopySource)
		switch {
		case op == nil:
			return errMethod("The parameter " + p.Name + " is not allowed with this method and resource.")
		case !op.IsImplemented():
			r.OpName = op.Name
			return s3err.New("NotImplemented", "The operation "+op.Name+" is not implemented.").
				AddDetail("Operation", op.Name)
		case chosen != nil && chosen != op:
			return s3err.InvalidArgument(p.Name, p.Value, "It conflicts with the parameter "+chosen.Param+".")
		}
		chosen = op
	}

	if chosen == nil {
		chosen = operation.Find(r.HTTP.Method, r.Level, "", hasCopySource)
	}
	if chosen == nil {
		return errMethod("")
	}
	r.Op, r.OpName = chosen, chosen.Name
	return nil
}
