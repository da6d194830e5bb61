package cli

import (
	"bytes"
	"cmp"
	"crypto/md5"
	"encoding/xml"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/lib/codec"
	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
	"granary/core/s3/importstate"
	objectmodel "granary/core/store/object/model"
	"granary/prod/internal/cli/internal/app"
	"granary/sim/model"
	"granary/sim/model/driver"
)

// The fields that clients can observe. Their names are the terms that guides and receipts use. Any other response
// header is a field too, under its own name.
const (
	fieldContent   = "content"
	fieldETag      = "ETags"
	fieldDate      = "dates"
	fieldID        = "version IDs"
	fieldMarker    = "delete markers"
	fieldRename    = "rename records"
	fieldMetadata  = "metadata"
	fieldTags      = "tags"
	fieldClass     = "storage classes"
	fieldACL       = "ACLs"
	fieldLock      = "locks"
	fieldChecksums = "checksums"
	fieldParts     = "parts"
	fieldSSEC      = "SSE-C"
	fieldUpload    = "incomplete uploads"
	fieldItem      = "K2V items"
	fieldToken     = "causality tokens"
)

// record holds the fields of a version, of an incomplete upload or of a K2V item.
type record map[string]string

// bucketState holds the versions of each key, newest first. Uploads and items are under names that no key has.
type bucketState map[string][]record

// addHeader adds a stored header or a response header to the field that it belongs to.
func (r record) addHeader(name, value string) {
	name = http.CanonicalHeaderKey(name)
	hasPrefix := func(prefixes ...string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	}
	add := func(field string) {
		values := append(strings.Split(r[field], "\n"), name+": "+value)
		r[field] = strings.TrimSpace(strings.Join(slices.Sorted(slices.Values(values)), "\n"))
	}

	switch {
	case hasPrefix("Date", "X-Amz-Request-Id", "X-Amz-Id-2", "Server", "Accept-Ranges", "X-Content-Type-Options",
		"Content-Security-Policy", "Vary"): // these do not describe the object
	case hasPrefix("Content-Length", "Etag", "Last-Modified", "X-Granary-Last-Modified", "X-Amz-Version-Id",
		"X-Amz-Tagging-Count", "X-Amz-Restore"): // these repeat another field
	case name == "X-Granary-Date-Restored": // this says that the object is a copy
	case hasPrefix("X-Amz-Meta-Granary-"): // replication adds these
	case name == "Content-Type" && value == "binary/octet-stream", hasPrefix("X-Amz-Object-Lock-") && value == "OFF":
	case hasPrefix("X-Amz-Meta-"):
		add(fieldMetadata)
	case hasPrefix("X-Amz-Object-Lock-"):
		add(fieldLock)
	case hasPrefix("X-Amz-Checksum-"):
		add(fieldChecksums)
	case hasPrefix("X-Amz-Server-Side-Encryption-Customer-"):
		r[fieldSSEC] = "yes"
	case name == objectmodel.HeaderClass:
		r[fieldClass] = value
	case name == objectmodel.HeaderACL:
		r[fieldACL] = value
	case name == objectmodel.HeaderTagging:
		tags, _ := url.ParseQuery(value) // malformed tags compare as missing
		r[fieldTags] = tags.Encode()
	default:
		r[name] = value
	}
}

func contentHash(content []byte) string {
	return fmt.Sprintf("%d bytes, %x", len(content), md5.Sum(content))
}

func (n *modelNode) s3Client(bucket string) *s3client.Bucket {
	b, err := (&app.App{Invocation: app.Invocation{Env: n.keyEnv()}}).NewS3Client(bucket, "")
	n.must(err)
	return b
}

func (n *modelNode) k2vClient(bucket string) *k2v.Client {
	return &k2v.Client{
		HTTP:     http.DefaultClient,
		Endpoint: n.endpoints[driver.K2V],
		Bucket:   bucket,
		Now:      time.Now,
		Region:   driver.Region,
		Key:      auth.KeyID(n.key.ID),
		Secret:   auth.Secret(n.key.Secret),
	}
}

// keyEnv returns the variables that make commands use the node's endpoints with the test's access key.
func (n *modelNode) keyEnv() []string {
	return []string{"AWS_ENDPOINT_URL=" + n.endpoints[driver.S3], "K2V_ENDPOINT=" + n.endpoints[driver.K2V],
		"AWS_ACCESS_KEY_ID=" + n.key.ID, "AWS_SECRET_ACCESS_KEY=" + n.key.Secret, "AWS_REGION=" + driver.Region}
}

// readState reads everything that clients can observe in a bucket.
func (n *modelNode) readState(bucket string) bucketState {
	state, b := bucketState{}, n.s3Client(bucket)
	for page := (s3client.ListPage{}); ; {
		var err error
		page, err = b.ListVersions(n.t.Context(), "", page.NextKey, page.NextVersion)
		n.must(err)
		for _, v := range page.Versions {
			state[v.Key] = append(state[v.Key], n.readVersion(b, v))
		}
		if page.NextKey == "" {
			break
		}
	}

	var uploads struct{ Upload []struct{ Key string } }
	n.must(xml.Unmarshal(n.send("GET", "/"+bucket+"?uploads", "").Body, &uploads))
	for _, u := range uploads.Upload {
		state["upload of "+u.Key] = append(state["upload of "+u.Key], record{fieldUpload: "yes"})
	}

	for pk := range n.partitionKeys {
		items, _, err := n.k2vClient(bucket).ReadPage(n.t.Context(), pk, "")
		n.must(err)
		for _, item := range items {
			values := item.LiveValues()
			slices.SortFunc(values, func(a, b k2v.Value) int { return bytes.Compare(a, b) })
			state["item "+pk+" "+item.SortKey] = []record{{
				fieldItem:  fmt.Sprintf("%q", values),
				fieldToken: string(item.Token),
			}}
		}
	}
	return state
}

func (n *modelNode) readVersion(b *s3client.Bucket, v s3client.Version) record {
	r := record{fieldID: v.VersionId, fieldDate: v.LastModified.UTC().Format(time.RFC3339)}
	if v.FormerVersions != nil { // their IDs differ in a copy like all others
		for i := range v.FormerVersions.All {
			v.FormerVersions.All[i].VersionId = ""
		}
	}
	if v.IsRenamed || v.FormerVersions != nil {
		r[fieldRename] = fmt.Sprint(v.IsRenamed, v.FormerVersions)
	}
	if v.IsDeleteMarker() {
		r[fieldMarker] = "yes"
		return r
	}

	target := objectPath(b.Name, v.Key) + "?versionId=" + v.VersionId
	reply := n.trySend("GET", target, "", "X-Amz-Checksum-Mode: ENABLED")
	if reply.Status != http.StatusOK {
		reply = n.send("GET", target, "", append(ssecHeaders(), "X-Amz-Checksum-Mode: ENABLED")...)
	}
	r[fieldContent], r[fieldETag] = contentHash(reply.Body), v.ETag
	for name := range reply.Header {
		r.addHeader(name, reply.Header.Get(name))
	}

	if reply.Header.Get("X-Amz-Tagging-Count") != "" {
		tags, err := b.Tags(n.t.Context(), v.Key, v.VersionId)
		n.must(err)
		r.addHeader(objectmodel.HeaderTagging, tags.String())
	}
	if bytes.Contains(n.send("GET", target+"&acl", "").Body, []byte("AllUsers")) {
		r[fieldACL] = "public-read"
	}
	if strings.Contains(v.ETag, "-") {
		attributes := n.send("GET", target+"&attributes", "", "X-Amz-Object-Attributes: ObjectParts").Body
		r[fieldParts] = strings.Join(partPattern.FindAllString(string(attributes), -1), "")
	}
	return r
}

var partPattern = regexp.MustCompile(`<PartNumber>\d+</PartNumber><Size>\d+</Size>`)

// internalField marks a stored field that no client can observe, and that a copy therefore cannot lose.
const internalField = "internal"

// fieldsOfTypes states, for each field of the types that describe an object, the field of a record that shows it.
var fieldsOfTypes = map[reflect.Type]map[string]string{
	reflect.TypeFor[model.Version](): {
		"Key":     fieldContent,
		"ID":      fieldID,
		"Marker":  fieldMarker,
		"Content": fieldContent,
		"Tags":    fieldTags,
		"Lock":    fieldLock,
		"Created": fieldDate,
	},
	reflect.TypeFor[objectmodel.Version](): {
		"ID":            fieldID,
		"Stamp":         fieldDate,
		"State":         fieldMarker,
		"Size":          fieldContent,
		"ETag":          fieldETag,
		"Headers":       fieldMetadata,
		"Checksums":     fieldChecksums,
		"Parts":         fieldParts,
		"Multipart":     fieldParts,
		"EncryptedSums": fieldSSEC,
		"Class":         fieldClass,
		"Versioning":    fieldID,
		"Lock":          fieldLock,
		"Modified":      fieldDate,
		"Renamed":       fieldRename,
		"Former":        fieldRename,

		"Inline":          internalField,
		"BlockSize":       internalField,
		"Upload":          internalField,
		"Chain":           internalField,
		"RequestID":       internalField,
		"Began":           internalField,
		"Amended":         internalField,
		"SourceAmended":   internalField,
		"SourceHasBallot": internalField,
		"Original":        internalField,
		"LockChanged":     internalField,
		"FormerTags":      internalField,
		"Bypass":          internalField,
		"Pending":         internalField,
		"Coded":           internalField,
		"Cause":           internalField,
		"StampHistory":    internalField,
	},
	reflect.TypeFor[objectmodel.LockState](): {
		"Mode":          fieldLock,
		"Until":         fieldLock,
		"LegalHold":     fieldLock,
		"HoldReleased":  internalField,
		"ComplianceEnd": internalField,
	},
	reflect.TypeFor[objectmodel.Part](): {
		"Number":    fieldParts,
		"Size":      fieldParts,
		"Sum":       fieldChecksums,
		"Owner":     internalField,
		"BlockSize": internalField,
	},
}

// checkAllFieldsOccur checks that each field which an object can have is set in some record, and that the states have
// versions and delete markers in each position.
func checkAllFieldsOccur(t *testing.T, states map[string]bucketState) {
	found := map[string]bool{internalField: true}
	for _, state := range states {
		for _, history := range state {
			for i, r := range history {
				for field := range r {
					found[field] = true
				}
				found[describePosition(i > 0, r[fieldID] == model.Null, r[fieldMarker] != "")] = true
			}
		}
	}

	wanted := record{fieldUpload: "", fieldItem: ""}
	for bits := range 8 {
		wanted[describePosition(bits&1 != 0, bits&2 != 0, bits&4 != 0)] = ""
	}
	for code := 1; ; code++ { // the codes of the standard headers are consecutive
		raw, err := codec.Marshal(map[int]any{1: code, 2: "a=b"})
		var h objectmodel.Header
		if cmp.Or(err, h.UnmarshalCBOR(raw)) != nil {
			break
		}
		if h.Name != importstate.HeaderMark { // it names the import that wrote an object, so no copy may keep it
			wanted.addHeader(h.Name, h.Value)
		}
	}
	if _, ok := wanted[fieldACL]; !ok {
		t.Errorf("the stored headers were not all found: %v", wanted)
	}
	for typ, fields := range fieldsOfTypes {
		for field := range typ.Fields() {
			if fields[field.Name] == "" {
				t.Errorf("%v has the new field %s: set it in an object, read it, and add it to fieldsOfTypes", typ,
					field.Name)
				continue
			}
			wanted[fields[field.Name]] = ""
		}
	}

	for _, field := range slices.Sorted(maps.Keys(wanted)) {
		if !found[field] {
			t.Errorf("no object in the buckets has %s, so no copy could be seen to lose it", field)
		}
	}
}

func describePosition(noncurrent, null, marker bool) string {
	return fmt.Sprintf("the position noncurrent=%v null=%v marker=%v", noncurrent, null, marker)
}
