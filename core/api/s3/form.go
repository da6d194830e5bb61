package s3

import (
	"cmp"
	"errors"
	"io"
	"math"
	"mime"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"granary/core/api/internal/signer"
	"granary/core/s3/auth"
	"granary/core/s3/tagging"
	"granary/core/store/object"
)

// postForm is the body of a PostObject request: form fields followed by one file.
type postForm struct {
	fields auth.Form
	file   *multipart.Part
	policy auth.PostPolicy
	size   int64 // bytes of the file read so far
}

// readForm reads the fields of a POST form up to the file, which it leaves unread.
//
// Source: "POST Object" in the S3 API reference.
func (c *request) readForm() (*postForm, error) {
	kind, params, err := mime.ParseMediaType(c.http.Header.Get("Content-Type"))
	if err != nil || kind != "multipart/form-data" || params["boundary"] == "" {
		return nil, newError("PreconditionFailed", "A POST to a bucket must have the content type "+
			"multipart/form-data.")
	}
	head := &io.LimitedReader{R: c.rawBody(), N: formFieldBytesMax}
	r, f := multipart.NewReader(head, params["boundary"]), &postForm{}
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
			return nil, newError("MaxPostPreDataLengthExceededError", "").addDetail("MaxSizeAllowed",
				itoa(formFieldBytesMax))
		case errors.Is(err, io.EOF):
			return nil, newError("InvalidArgument", "The form has no file field: it must be the last field.")
		case err != nil:
			return nil, wrapError("MalformedPOSTRequest", "", err)
		case part.FormName() == "":
			return nil, newError("MalformedPOSTRequest", "A part of the form has no name.")
		}
		f.fields = append(f.fields, auth.FormField{Name: part.FormName(), Value: string(value)})
	}
	return nil, newError("MalformedPOSTRequest", "The form has more than "+itoa(formFieldsMax)+" fields.")
}

// get returns the value of a form field, or "" if it is absent. Names are case-insensitive.
func (f *postForm) get(name string) string {
	for _, field := range f.fields {
		if strings.EqualFold(field.Name, name) {
			return field.Value
		}
	}
	return ""
}

// expandFilename replaces ${filename} in every field with the name of the uploaded file, without its folders.
// The policy is checked against the expanded values.
//
// Source: "HTML form fields" in the S3 API reference.
func (f *postForm) expandFilename() error {
	const variable = "${filename}"
	name := f.file.FileName()
	name = name[strings.LastIndexAny(name, `/\`)+1:]
	added := 0
	for i, field := range f.fields {
		if added += strings.Count(field.Value, variable) * len(name); added > formFieldBytesMax {
			return newError("MaxPostPreDataLengthExceededError", "").addDetail("MaxSizeAllowed",
				itoa(formFieldBytesMax))
		}
		f.fields[i].Value = strings.ReplaceAll(field.Value, variable, name)
	}
	return nil
}

// toHeaders converts the form fields to the equivalent PutObject headers. Of the request's own headers it
// keeps only Referer and User-Agent, because the POST policy does not cover the others.
func (f *postForm) toHeaders(request http.Header) (http.Header, error) {
	h := http.Header{}
	for _, field := range f.fields {
		name := strings.ToLower(field.Name)
		switch name {
		case "policy": // has its own size limit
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
		if isAmzName(name) || slices.Contains(storedHeaderNames[:], key) {
			if err := checkHeaderAlias(field.Name, field.Value); err != nil {
				return nil, err
			}
		}
		h.Add(key, trimHeaderValue(field.Value))
	}
	for _, name := range [...]string{"Referer", "User-Agent"} {
		h[name] = request[name]
	}
	return h, nil
}

// verifyForm reads a POST form and verifies its signature and object key. Afterwards the form's fields
// replace the request's headers.
func (c *request) verifyForm() (auth.Verified, error) {
	f, err := c.readForm()
	if err != nil {
		return auth.Verified{}, err
	}
	if err := f.expandFilename(); err != nil {
		return auth.Verified{}, err
	}
	key := f.get("key")
	if key == "" {
		return auth.Verified{}, invalidArgument("key", "", "The form must have a key field before the file.")
	}
	if err := checkObjectKey(key); err != nil {
		return auth.Verified{}, err
	}
	c.form, c.key = f, object.Key(key)
	if c.headers, err = f.toHeaders(c.http.Header); err != nil {
		return auth.Verified{}, err
	}
	if err := c.checkHeaders(); err != nil {
		return auth.Verified{}, err
	}
	v, err := c.h.verifier.VerifyPost(f.fields, c.bucketName, key, c.h.env.Wall(),
		signer.SecretLookup(c.ctx, c.keys, &c.signer))
	f.policy = v.Policy
	return v.Verified, err
}

// Read reads the uploaded file and checks its size against the POST policy.
func (f *postForm) Read(p []byte) (int, error) {
	n, err := f.file.Read(p)
	f.size += int64(n)
	if err == io.EOF || f.policy.SizeMax >= 0 && f.size > f.policy.SizeMax {
		if wrong := f.policy.CheckSize(f.size); wrong != nil {
			return 0, wrong
		}
	}
	return n, err
}

// postObject handles the S3 PostObject operation.
func (c *request) postObject() error {
	headers, err := c.newObjectHeaders()
	if err != nil {
		return err
	}
	if err := c.applyLockHeaders(); err != nil {
		return err
	}
	spec, err := auth.NewBodySpec(&auth.Request{Header: c.headers, ContentLength: -1}, auth.Payload{})
	if err != nil {
		return err
	}
	spec.SkipMD5 = c.ssec != nil
	if spec.Checksum.Algorithm, err = c.storedChecksumAlgorithm(spec.Checksum.Algorithm); err != nil {
		return err
	}
	c.body = &verifyingReader{env: c.h.env, work: hashingCPUWork(spec, auth.Unsigned), size: -1, typ: fullObject,
		ssec: c.ssec,
		body: auth.NewBodyVerifier(c.form, auth.Payload{}, spec)}
	maxSize := c.http.ContentLength // an upper bound, since the file has no length of its own
	if maxSize < 0 || maxSize > object.PutMax {
		maxSize = object.PutMax
	}
	if allowed := c.form.policy.SizeMax; allowed >= 0 { // or a false length could reserve the whole quota
		maxSize = min(maxSize, allowed)
	}
	c.write.Cause = object.CauseForm
	if c.guest.fallbackKey != "" {
		return c.storeGuestUpload(headers, maxSize)
	}
	if err := c.reserveObjectQuota(headers, maxSize); err != nil {
		return err
	}
	info, err := c.objects.Put(c.ctx, &c.bucket, c.key, headers, -1, c.body, c.write)
	if err != nil {
		return c.body.preferReadError(err)
	}
	c.setHeader("Etag", quoteETag(info.ETag))
	c.setNewVersionHeader(info.VersionName)
	c.setChecksumHeaders(info.Checksums)
	c.setExpirationHeader(&info)
	return c.writePostResponse(&info)
}

// writePostResponse responds to PostObject with a redirect, an XML document or an empty body, as the form's
// fields request.
func (c *request) writePostResponse(info *object.Info) error {
	target := cmp.Or(c.form.get("success_action_redirect"), c.form.get("redirect"))
	u, err := url.Parse(target)
	if err == nil && u.Host != "" && (u.Scheme == "http" || u.Scheme == "https") {
		if u.RawQuery != "" { // the target's own query may be signed, so it is kept as written
			u.RawQuery += "&"
		}
		u.RawQuery += "bucket=" + url.QueryEscape(c.bucketName) + "&key=" + url.QueryEscape(string(c.key)) +
			"&etag=" + url.QueryEscape(quoteETag(info.ETag))
		c.setHeader("Location", u.String())
		return c.sendEmpty(http.StatusSeeOther)
	}
	location := strings.TrimSuffix(c.objectURL(), "/") + "/" + auth.EscapePath(string(c.key))
	c.setHeader("Location", location)
	switch c.form.get("success_action_status") {
	case "200":
		return c.sendEmpty(http.StatusOK)
	case "201":
		d := xmlWriter{b: make([]byte, 0, 1024)}
		d.b = append(d.b, xmlDeclaration...)
		d.open("PostResponse")
		d.writeText("Location", location)
		d.writeText("Bucket", c.bucketName)
		d.writeText("Key", string(c.key))
		d.writeETag(info.ETag)
		d.close("PostResponse")
		return c.sendXML(http.StatusCreated, &d)
	}
	return c.sendEmpty(http.StatusNoContent)
}
