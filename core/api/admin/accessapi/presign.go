package accessapi

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/api/admin/route"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// listingMax is the maximum number of entries in a page of an S3 listing.
const listingMax = 1000

// PresignQuery describes an S3 request to presign.
type PresignQuery struct {
	// Op is list or versions for a listing; get, head, download, image, pdf, put or delete for an object; restore to
	// copy a version over its object; or delete-many for DeleteObjects. zip saves the folder in Object as a ZIP file,
	// and zip-selection the parts of it that the request body names. move moves Source to Object. upload is a put
	// that overwrites only the object named by Replace. start-upload, upload-part, complete-upload and abort-upload
	// are the steps of a multipart upload, whose completion has the same condition.
	Op     string `query:"op" json:"-"`
	Object string `query:"object" json:"-"` // object key, or the prefix of a listing
	Key    string `query:"key" json:"-"`    // ID of the access key that signs the request
	// Version is the version ID of the object or, in a listing of versions, of After.
	Version   string `query:"version" json:"-"`
	From      string `query:"from" json:"-"`      // continuation token of a listing of objects
	After     string `query:"after" json:"-"`     // key after which a listing starts
	Recursive bool   `query:"recursive" json:"-"` // lists the objects in folders, instead of the folders
	Limit     uint32 `query:"limit" json:"-"`     // number of entries in a listing, at most 1000; 0 means 25
	// SHA256 is the Base64 checksum of the body of delete-many. The URL is valid for no other body.
	SHA256 string `query:"sha256" json:"-"`
	// Source is the key of the object to move.
	Source string `query:"source" json:"-"`
	// SourceBucket is the bucket of Source, if that is another one.
	SourceBucket string `query:"source_bucket" json:"-"`
	// Replace is the ETag of the object that a move or an upload may replace. If it is empty, Object must be free.
	Replace string `query:"replace" json:"-"`
	// Resume also lets a move replace an object that is equal to its source, as an interrupted move leaves it.
	Resume bool `query:"resume" json:"-"`
	// Mtime is the modification time of the file that upload or start-upload stores, in Unix seconds with an optional
	// fraction. It becomes the metadata x-amz-meta-mtime.
	Mtime    string `query:"mtime" json:"-"`
	UploadID string `query:"upload_id" json:"-"` // ID of a multipart upload, from the response to start-upload
	Part     uint32 `query:"part" json:"-"`      // part number of upload-part, from 1
	// StorageClass is the storage class that restore gives the object. A copy does not inherit the version's.
	StorageClass string `query:"storage_class" json:"-"`
	// Redirect is the website redirect location that restore gives the object. A copy does not inherit the version's.
	Redirect string `query:"redirect" json:"-"`
	// Seconds is how long the URL stays valid, at most seven days, or 15 minutes for a ZIP file.
	// 0 means one minute.
	Seconds uint32 `query:"seconds" json:"-"`
}

// PresignedRequest is an S3 request that needs no further credentials.
type PresignedRequest struct {
	Method string `json:"method"`
	ExpiringURL
	// Headers holds the signed headers, which the client must send.
	Headers map[string]string `json:"headers,omitempty"`
}

// PresignURL signs one S3 request with an access key. This grants no extra privilege, because the caller's
// scope can already read the key's secret. The arguments are query parameters so that they appear in the
// audit log.
func (h *Handler) PresignURL(r route.Request, q PresignQuery) (out PresignedRequest, err error) {
	return h.PresignWith(r, q, func(time.Time) (auth.Signer, error) {
		key, err := h.Keys.Key(r.Ctx, identity.KeyID(q.Key))
		return auth.Signer{Key: auth.KeyID(key.ID), Secret: auth.Secret(key.Secret)}, err
	})
}

// PresignWith signs one S3 request to the bucket in the path. credentials returns a signer that is valid until the
// given time.
func (h *Handler) PresignWith(r route.Request, q PresignQuery, credentials func(time.Time) (auth.Signer, error)) (
	out PresignedRequest, err error) {
	name := r.HTTP.PathValue("name")
	if err := cmp.Or(bucket.CheckName(name), bucket.CheckName(cmp.Or(q.SourceBucket, name))); err != nil {
		return out, err
	}
	signed, err := buildS3Request(name, q)
	if err != nil {
		return out, err
	}
	valid := time.Duration(cmp.Or(q.Seconds, 60)) * time.Second
	if valid > auth.ExpiresMax {
		return out, route.BadRequest("seconds=%d: want 1 to %.0f", q.Seconds, auth.ExpiresMax.Seconds())
	}

	now := h.Env.Wall()
	signer, err := credentials(now.Add(valid))
	if err != nil {
		return out, err
	}
	signer.Region, signer.Service = h.ProcessInfo(r.Ctx).S3Region, "s3"
	_, signed.Host, _ = strings.Cut(h.Console.S3, "://")

	query, err := signer.Presign(&signed, now, valid)
	out = PresignedRequest{signed.Method, ExpiringURL{h.Console.S3 + signed.Path + "?" + query, now.Add(valid)},
		map[string]string{}}
	for _, header := range []string{headerCopySource, headerChecksum} {
		if value := http.Header(signed.Header).Get(header); value != "" {
			out.Headers[header] = value
		}
	}
	return out, err
}

const (
	headerCopySource = "X-Amz-Copy-Source"
	headerChecksum   = "X-Amz-Checksum-Sha256"
)

// buildS3Request returns the S3 request to presign for an object operation or listing. It never returns a
// request that changes the bucket or accesses its settings.
func buildS3Request(name string, q PresignQuery) (auth.Request, error) {
	r := auth.Request{Method: http.MethodGet, Path: "/" + name + "/"}
	if q.Op != "restore" && q.StorageClass+q.Redirect != "" {
		return r, route.BadRequest("only op=restore takes storage_class and redirect")
	}
	switch q.Op {
	case "list", "versions":
		if q.Limit > listingMax {
			return r, route.BadRequest("limit=%d: want at most %d", q.Limit, listingMax)
		}
		r.Query = listingQuery(q)
		return r, nil
	case "zip", "zip-selection":
		if q.Version != "" {
			return r, route.BadRequest("op=%s does not take a version", q.Op)
		}
		if most := uint32(auth.SkewMax / time.Second); q.Seconds > most {
			return r, route.BadRequest("the URL of a ZIP download lasts at most %d seconds: create a share link", most)
		}
		r.Query = "x-granary-zip&prefix=" + auth.EscapeQuery(q.Object)
		if q.Op == "zip-selection" {
			r.Method = http.MethodPost
		}
		return r, nil
	case "delete-many":
		if sum, err := base64.StdEncoding.DecodeString(q.SHA256); err != nil || len(sum) != sha256.Size {
			return r, route.BadRequest("sha256=%.60q: want the checksum of the request body in Base64", q.SHA256)
		}
		r.Method = http.MethodPost
		r.Query = "delete"
		r.Header = http.Header{headerChecksum: {q.SHA256}}
		return r, nil
	}
	return buildObjectRequest(name, q)
}

// buildObjectRequest is the part of buildS3Request for operations that address one object.
func buildObjectRequest(name string, q PresignQuery) (auth.Request, error) {
	r := auth.Request{Method: http.MethodGet, Path: "/" + name + "/"}
	params := url.Values{"versionId": {q.Version}}
	switch q.Op {
	case "download": // without a name, Firefox replaces the extension with the usual one for the content type
		params.Set("response-content-disposition",
			mime.FormatMediaType("attachment", map[string]string{"filename": path.Base(q.Object)}))
	case "image": // with this type, browsers accept any raster format, but not SVG
		params.Set("response-content-type", "image/png")
	case "pdf": // with this type and nosniff, browsers pass any content to their PDF viewer, and never run it as a page
		params.Set("response-content-type", "application/pdf")
		params.Set("response-content-disposition",
			mime.FormatMediaType("inline", map[string]string{"filename": path.Base(q.Object)}))
	case "get", "delete":
		r.Method = strings.ToUpper(q.Op)
	case "head":
		r.Method = http.MethodHead
		params.Set("response-cache-control", "no-store")
	case "move":
		if q.Source == "" || q.Version != "" {
			return r, route.BadRequest("op=move requires a source, and does not take a version")
		}
		source := auth.EscapePath("/" + cmp.Or(q.SourceBucket, name) + "/" + q.Source)
		r.Method, r.Header = http.MethodPut, http.Header{headerCopySource: {source}}
		params = writeCondition(q)
		if q.Resume {
			params.Del("If-None-Match") // without it, a move still refuses any other object
		}
		params.Set("x-amz-metadata-directive", "MOVE")
	case "upload", "start-upload", "upload-part", "complete-upload", "abort-upload":
		var err error
		if r.Method, params, err = uploadRequest(q); err != nil {
			return r, err
		}
	case "put", "restore":
		restores := q.Op == "restore"
		if restores != (q.Version != "") {
			return r, route.BadRequest("op=restore requires a version, and op=put does not take one")
		}
		r.Method = http.MethodPut
		if restores {
			r.Header = http.Header{headerCopySource: {r.Path + auth.EscapePath(q.Object) + "?" + encodeQuery(params)}}
			params = url.Values{
				"x-amz-storage-class":             {q.StorageClass},
				"x-amz-website-redirect-location": {q.Redirect},
			}
		}
	default:
		return r, route.BadRequest("op=%.40q: want list, versions, get, head, download, image, pdf, put, upload, "+
			"start-upload, upload-part, complete-upload, abort-upload, restore, move, delete, delete-many, zip or "+
			"zip-selection", q.Op)
	}

	// Browsers resolve dot segments, so such a URL would address another object, or the bucket itself.
	r.Path, r.Query = r.Path+auth.EscapePath(q.Object), encodeQuery(params)
	if q.Op == "start-upload" { // encodeQuery omits parameters without a value
		r.Query = strings.TrimSuffix("uploads&"+r.Query, "&")
	}
	if q.Object == "" || strings.Contains(r.Path+"/", "/./") || strings.Contains(r.Path+"/", "/../") {
		return r, route.BadRequest("object %.80q: browsers cannot request this key; use an S3 client", q.Object)
	}
	return r, nil
}

// writeCondition returns the parameters that keep a write from replacing any object but q.Replace.
func writeCondition(q PresignQuery) url.Values {
	if q.Replace == "" {
		return url.Values{"If-None-Match": {"*"}}
	}
	return url.Values{"If-Match": {q.Replace}}
}

// listingQuery returns the query of a ListObjectsV2 or ListObjectVersions request.
func listingQuery(q PresignQuery) string {
	params := url.Values{
		"encoding-type": {"url"},
		"prefix":        {q.Object},
		"max-keys":      {strconv.Itoa(int(cmp.Or(q.Limit, PageSize)))},
	}
	if !q.Recursive {
		params.Set("delimiter", "/")
	}
	if q.Op == "versions" {
		params.Set("key-marker", q.After)
		params.Set("version-id-marker", q.Version)
		return "versions&" + encodeQuery(params)
	}
	params.Set("start-after", q.After)
	params.Set("continuation-token", q.From)
	return "list-type=2&" + encodeQuery(params)
}

// encodeQuery encodes the parameters that are not empty.
func encodeQuery(params url.Values) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(params)) {
		if value := params.Get(name); value != "" {
			pairs = append(pairs, name+"="+auth.EscapeQuery(value))
		}
	}
	return strings.Join(pairs, "&")
}

// PageSize is the number of buckets or objects on one page of the console.
const PageSize = 25
