package accessapi

import (
	"net/http"
	"net/url"
	"strconv"

	"granary/core/api/admin/route"
	"granary/core/lib/mtime"
)

// uploadRequest returns the method and the parameters of an upload, or of a step of a multipart upload.
func uploadRequest(q PresignQuery) (method string, params url.Values, err error) {
	begins := q.Op == "upload" || q.Op == "start-upload"
	_, validTime := mtime.Parse(q.Mtime)
	switch {
	case q.Version != "":
		return "", nil, route.BadRequest("op=%s does not take a version", q.Op)
	case begins != (q.UploadID == ""):
		// Without the ID, these requests would overwrite or delete the object itself.
		return "", nil, route.BadRequest("upload-part, complete-upload and abort-upload require an upload_id, " +
			"and other operations do not take one")
	case (q.Op == "upload-part") != (q.Part != 0):
		return "", nil, route.BadRequest("op=upload-part requires a part, and other operations do not take one")
	case q.Mtime != "" && !(begins && validTime):
		return "", nil, route.BadRequest("mtime=%.40q: want Unix seconds, with op=upload or op=start-upload", q.Mtime)
	}

	switch q.Op {
	case "upload":
		method, params = http.MethodPut, writeCondition(q)
	case "start-upload":
		method, params = http.MethodPost, url.Values{}
	case "upload-part":
		method, params = http.MethodPut, url.Values{"partNumber": {strconv.FormatUint(uint64(q.Part), 10)}}
	case "complete-upload":
		method, params = http.MethodPost, writeCondition(q)
	case "abort-upload":
		method, params = http.MethodDelete, url.Values{}
	}
	params.Set("uploadId", q.UploadID)
	params.Set(mtime.Header, q.Mtime)
	return method, params, nil
}
