package request

import (
	"errors"
	"io"
	"math"
	"mime"
	"mime/multipart"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/auth"
	"granary/core/s3/tagging"
	"granary/core/store/object"
)

// Form is the body of a PostObject request: form fields followed by one file.
type Form struct {
	Fields auth.Form
	file   *multipart.Part
	Policy auth.PostPolicy
	size   int64 // bytes of the file read so far
}

// readFormFields reads the fields of a POST form up to the file, which it leaves unread.
//
// Source: "POST Object" in the S3 API reference.
func (r *Request) readFormFields() (*Form, error) {
	kind, params, err := mime.ParseMediaType(r.HTTP.Header.Get("Content-Type"))
	if err != nil || kind != "multipart/form-data" || params["boundary"] == "" {
		return nil, s3err.New("PreconditionFailed", "A POST to a bucket must have the content type "+
			"multipart/form-data.")
	}

	// The limit applies to the fields, which are held in memory, and is lifted when the file begins.
	head := &io.LimitedReader{R: r.rawBody(), N: formFieldBytesMax}
	parts, f := multipart.NewReader(head, params["boundary"]), &Form{}
	for len(f.Fields) < formFieldsMax {
		part, err := parts.NextRawPart()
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
			return nil, s3err.New("MaxPostPreDataLengthExceededError", "").AddDetail("MaxSizeAllowed",
				strconv.Itoa(formFieldBytesMax))
		case errors.Is(err, io.EOF):
			return nil, s3err.New("InvalidArgument", "The form has no file field: it must be the last field.")
		case err != nil:
			return nil, s3err.Wrap("MalformedPOSTRequest", "", err)
		case part.FormName() == "":
			return nil, s3err.New("MalformedPOSTRequest", "A part of the form has no name.")
		}
		f.Fields = append(f.Fields, auth.FormField{Name: part.FormName(), Value: string(value)})
	}
	return nil, s3err.New("MalformedPOSTRequest", "The form has more than "+strconv.Itoa(formFieldsMax)+" fields.")
}

// Get returns the value of a form field, or "" if it is absent. Names are case-insensitive.
func (f *Form) Get(name string) string {
	value, _ := f.Fields.Get(name)
	return value
}

// expandFilename replaces ${filename} in every field with the name of the uploaded file, without its folders.
// The policy is checked against the expanded values.
//
// Source: "HTML form fields" in the S3 API reference.
func (f *Form) expandFilename() error {
	const variable = "${filename}"
	name := f.file.FileName()
	name = name[strings.LastIndexAny(name, `/\`)+1:]
	added := 0
	for i, field := range f.Fields {
		added += strings.Count(field.Value, variable) * len(name)
		if added > formFieldBytesMax {
			return s3err.New("MaxPostPreDataLengthExceededError", "").AddDetail("MaxSizeAllowed",
				strconv.Itoa(formFieldBytesMax))
		}
		f.Fields[i].Value = strings.ReplaceAll(field.Value, variable, name)
	}
	return nil
}

// toHeaders converts the form fields to the equivalent PutObject headers. Of the request's own headers it
// keeps only Referer and User-Agent, because the POST policy does not cover the others.
func (f *Form) toHeaders(request http.Header) (http.Header, error) {
	h := http.Header{}
	for _, field := range f.Fields {
		name := strings.ToLower(field.Name)
		switch name {
		case "policy": // has its own size limit
			continue
		case "acl":
			name = "x-amz-acl"
		case "tagging":
			tags, err := s3xml.ParseTagging([]byte(field.Value), tagging.ObjectMax)
			if err != nil {
				return nil, err
			}
			h.Set(object.HeaderTagging, tags.String())
			continue
		}
		key := http.CanonicalHeaderKey(name)
		if auth.IsAmzHeader(name) || slices.Contains(storedHeaderNames[:], key) {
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

// ReadForm reads a POST form up to its file, and validates the object key. The form's fields then replace the
// request's headers.
func (r *Request) ReadForm() error {
	f, err := r.readFormFields()
	if err != nil {
		return err
	}
	if err := f.expandFilename(); err != nil {
		return err
	}

	key := f.Get("key")
	if key == "" {
		return s3err.InvalidArgument("key", "", "The form must have a key field before the file.")
	}
	if err := CheckObjectKey(key); err != nil {
		return err
	}
	r.Form, r.Key = f, object.Key(key)

	if r.Headers, err = f.toHeaders(r.HTTP.Header); err != nil {
		return err
	}
	return r.checkHeaders()
}

// OpenFormFile prepares to read the file of a POST form as object data. The file has no length of its own, so
// maxSize is an upper bound.
func (r *Request) OpenFormFile() (body *Body, maxSize int64, err error) {
	spec, err := auth.NewBodySpec(&auth.Request{Header: r.Headers, ContentLength: -1}, auth.Payload{})
	if err != nil {
		return nil, 0, err
	}
	if spec.Checksum.Algorithm, err = r.storedChecksumAlgorithm(spec.Checksum.Algorithm); err != nil {
		return nil, 0, err
	}
	r.body = r.newBody(r.Form, auth.Payload{}, spec, FullObject)

	maxSize = r.HTTP.ContentLength
	if maxSize < 0 || maxSize > object.PutMax {
		maxSize = object.PutMax
	}
	if allowed := r.Form.Policy.SizeMax; allowed >= 0 { // or a false length could reserve the whole quota
		maxSize = min(maxSize, allowed)
	}
	return r.body, maxSize, nil
}

// Read reads the uploaded file and checks its size against the POST policy.
func (f *Form) Read(p []byte) (int, error) {
	n, err := f.file.Read(p)
	f.size += int64(n)
	isTooLarge := f.Policy.SizeMax >= 0 && f.size > f.Policy.SizeMax
	if err == io.EOF || isTooLarge {
		if wrong := f.Policy.CheckSize(f.size); wrong != nil {
			return 0, wrong
		}
	}
	return n, err
}
