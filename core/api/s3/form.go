package s3

import (
	"errors"
	"io"
	"math"
	"mime"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"granary/core/api/signer"
	"granary/core/s3/auth"
	"granary/core/s3/tagging"
	"granary/core/store/object"
)

// form is the body of a PostObject: fields, then one file.
type form struct {
	fields auth.Form
	file   *multipart.Part
	policy auth.Policy
	size   int64 // of the file, as far as read
}

// readForm reads the fields of a form up to its file, which stays to be read.
//
// Source: "POST Object" in the S3 API reference.
func (c *call) readForm() (*form, error) {
	kind, params, err := mime.ParseMediaType(c.http.Header.Get("Content-Type"))
	if err != nil || kind != "multipart/form-data" || params["boundary"] == "" {
		return nil, refuse("PreconditionFailed", "A POST to a bucket must be a form of multipart/form-data.")
	}
	head := &io.LimitedReader{R: c.source(), N: formMax}
	r, f := multipart.NewReader(head, params["boundary"]), &form{}
	for len(f.fields) < formFieldsMax {
		part, err := r.NextRawPart()
		if err == nil && strings.EqualFold(part.FormName(), "file") {
			head.N = math.MaxInt64
			f.file = part
			return f, nil
		}
		var value []byte
		if err == nil {
			value, err = io.ReadAll(part)
		}
		switch {
		case head.N <= 0:
			return nil, refuse("MaxPostPreDataLengthExceededError", "").with("MaxSizeAllowed", itoa(formMax))
		case errors.Is(err, io.EOF):
			return nil, refuse("InvalidArgument", "The form has no field file: it must be the last one.")
		case err != nil:
			return nil, refuseCause("MalformedPOSTRequest", "", err)
		case part.FormName() == "":
			return nil, refuse("MalformedPOSTRequest", "A part of the form has no name.")
		}
		f.fields = append(f.fields, auth.Field{Name: part.FormName(), Value: string(value)})
	}
	return nil, refuse("MalformedPOSTRequest", "The form has more than "+itoa(formFieldsMax)+" fields.")
}

// get returns the value of a field, "" when it is absent. Names compare without case.
func (f *form) get(name string) string {
	for _, field := range f.fields {
		if strings.EqualFold(field.Name, name) {
			return field.Value
		}
	}
	return ""
}

// header returns the fields as the headers of a PutObject. Of the request's own headers it keeps only those
// about its origin, since the policy covers no others.
func (f *form) header(request http.Header) (http.Header, error) {
	h := http.Header{}
	for _, field := range f.fields {
		name := strings.ToLower(field.Name)
		switch name {
		case "policy": // bounded by itself
			continue
		case "acl":
			name = "x-amz-acl"
		case "tagging":
			tags, err := parseTagging([]byte(field.Value), tagging.ObjectMax)
			if err != nil {
				return nil, err
			}
			h.Set(object.HeaderTagging, tags.String())
			continue
		}
		key := http.CanonicalHeaderKey(name)
		if stored := strings.HasPrefix(name, "x-amz-") || slices.Contains(keptHeaders[:], key); stored &&
			(key == name || strings.ContainsFunc(field.Value, unicode.IsControl)) {
			return nil, invalidArgument(printable(field.Name), printable(field.Value),
				"The field is kept as a header, and is not valid as one.")
		}
		h.Add(key, field.Value)
	}
	for _, name := range [...]string{"Referer", "User-Agent"} {
		h[name] = request[name]
	}
	return h, nil
}

// verifyForm verifies the signer and the key of the form. After that its fields are the request's headers.
func (c *call) verifyForm() (auth.Verified, error) {
	f, err := c.readForm()
	if err != nil {
		return auth.Verified{}, err
	}
	key := strings.ReplaceAll(f.get("key"), "${filename}", f.file.FileName())
	if key == "" {
		return auth.Verified{}, invalidArgument("key", "", "The form needs a field key before the file.")
	}
	if err := checkKey(key); err != nil {
		return auth.Verified{}, err
	}
	c.form, c.key = f, object.Key(key)
	if c.fields, err = f.header(c.http.Header); err != nil {
		return auth.Verified{}, err
	}
	if err := c.checkHeaders(); err != nil {
		return auth.Verified{}, err
	}
	v, err := c.h.verifier.VerifyPost(f.fields, c.bucketName, key, c.h.env.Wall(),
		signer.Lookup(c.ctx, c.h.buckets, &c.signer))
	f.policy = v.Policy
	return v.Verified, err
}

// Read reads the file and checks its size against the policy.
func (f *form) Read(p []byte) (int, error) {
	n, err := f.file.Read(p)
	f.size += int64(n)
	if err == io.EOF || f.policy.SizeMax >= 0 && f.size > f.policy.SizeMax {
		if wrong := f.policy.CheckSize(f.size); wrong != nil {
			return 0, wrong
		}
	}
	return n, err
}

// postObject answers PostObject.
func (c *call) postObject() error {
	headers, err := c.newHeaders()
	if err != nil {
		return err
	}
	if err := c.takeLock(); err != nil {
		return err
	}
	spec, err := auth.NewBodySpec(&auth.Request{Header: c.fields, ContentLength: -1}, auth.Payload{})
	if err != nil {
		return err
	}
	spec.SkipMD5 = c.ssec != nil
	if spec.Checksum.Algorithm, err = c.keptSum(spec.Checksum.Algorithm); err != nil {
		return err
	}
	c.body = &content{env: c.h.env, work: work(spec, auth.Unsigned), size: -1, typ: fullObject, ssec: c.ssec,
		body: auth.NewBody(c.form, auth.Payload{}, spec)}
	most := c.http.ContentLength // of the form, whose file has no length of its own
	if most < 0 || most > object.PutMax {
		most = object.PutMax
	}
	if err := c.admitObject(headers, most); err != nil {
		return err
	}
	info, err := c.h.objects.Put(c.ctx, &c.bucket, c.key, headers, -1, c.body, c.write)
	if err != nil {
		return c.body.blame(err)
	}
	c.set("Etag", quoted(info.ETag))
	c.tellVersion(info.VersionName)
	c.checksums(info.Checksums)
	c.expiration(&info)
	return c.posted(&info)
}

// posted answers a form with a redirect, a document, or nothing, as its fields request.
func (c *call) posted(info *object.Info) error {
	target := c.form.get("success_action_redirect")
	if target == "" {
		target = c.form.get("redirect")
	}
	u, err := url.Parse(target)
	if err == nil && u.Host != "" && (u.Scheme == "http" || u.Scheme == "https") {
		q := u.Query()
		q.Set("bucket", c.bucketName)
		q.Set("key", string(c.key))
		q.Set("etag", quoted(info.ETag))
		u.RawQuery = q.Encode()
		c.set("Location", u.String())
		return c.empty(http.StatusSeeOther)
	}
	location := strings.TrimSuffix(c.location(), "/") + "/" + auth.EscapePath(string(c.key))
	c.set("Location", location)
	switch c.form.get("success_action_status") {
	case "200":
		return c.empty(http.StatusOK)
	case "201":
		d := doc{b: make([]byte, 0, 1024)}
		d.b = append(d.b, xmlHead...)
		d.open("PostResponse")
		d.text("Location", location)
		d.text("Bucket", c.bucketName)
		d.text("Key", string(c.key))
		d.etag(info.ETag)
		d.close("PostResponse")
		return c.send(http.StatusCreated, &d)
	}
	return c.empty(http.StatusNoContent)
}
