package driver

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"maps"
	"mime/multipart"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/sim/model"
)

// formInterval selects the steps whose PutObject is sent as a PostObject: those whose ID is a multiple of it.
const formInterval = 5

// fitsForm reports whether a request can be sent as a PostObject. A form has no conditions, and a stall at its end
// would come after the content.
func fitsForm(r *model.Request, m Message) bool {
	return r.Kind == model.PutObject && r.IfMatch == "" && !r.IfNoneMatch && m.Stall == 0 && m.Key.ID != ""
}

// asForm returns the PostObject that has the same effect as m, which is the PutObject for r. The form carries the
// headers as fields, and its own signature.
func (d *Driver) asForm(r *model.Request, m Message) Message {
	fields := map[string]string{"bucket": r.Bucket, "key": r.Key}
	for _, name := range slices.Sorted(maps.Keys(m.Header)) {
		fields[strings.ToLower(name)] = m.Header.Get(name)
	}
	if r.Tags != "" {
		delete(fields, "x-amz-tagging")
		fields["tagging"] = "<Tagging><TagSet>" + tagElements(r.Tags) + "</TagSet></Tagging>"
	}
	if d.history.Level != "" {
		fields["x-granary-consistency"] = string(d.history.Level)
	}
	elapsed, start := d.cluster.Now()
	signForm(fields, m.Key, start.Add(elapsed).UTC())

	// Writes to a buffer never fail. The default boundary would be random.
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	_ = form.SetBoundary("boundary-of-a-generated-form")
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		_ = form.WriteField(name, fields[name])
	}
	_ = form.WriteField("file", string(m.Body))
	_ = form.Close()
	return Message{
		API:    S3,
		Method: http.MethodPost,
		Target: "/" + r.Bucket,
		Body:   body.Bytes(),
		Header: http.Header{"Content-Type": {form.FormDataContentType()}},
	}
}

// signForm adds a policy that allows exactly the given fields, and its signature in Signature Version 4.
func signForm(fields map[string]string, key Credentials, now time.Time) {
	scope := []string{now.Format("20060102"), Region, "s3", "aws4_request"}
	fields["x-amz-algorithm"] = "AWS4-HMAC-SHA256"
	fields["x-amz-credential"] = key.ID + "/" + strings.Join(scope, "/")
	fields["x-amz-date"] = now.Format("20060102T150405Z")

	var conditions []map[string]string
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		conditions = append(conditions, map[string]string{name: fields[name]})
	}
	expiration := now.Add(model.Day).Format(time.RFC3339)
	policy, _ := json.Marshal(map[string]any{"expiration": expiration, "conditions": conditions}) // only strings
	fields["policy"] = base64.StdEncoding.EncodeToString(policy)

	sum := []byte("AWS4" + key.Secret)
	for _, part := range append(scope, fields["policy"]) {
		mac := hmac.New(sha256.New, sum)
		mac.Write([]byte(part))
		sum = mac.Sum(nil)
	}
	fields["x-amz-signature"] = hex.EncodeToString(sum)
}
