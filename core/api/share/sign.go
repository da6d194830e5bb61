package share

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"

	"granary/core/lib/mtime"
	"granary/core/s3/auth"
	"granary/core/store/identity"
)

const (
	// FileBytesMax is the size of the largest file that a link can upload.
	FileBytesMax = 5 << 30
	// signatureLifetime is the time within which a signed request must start.
	signatureLifetime = time.Minute
	// lookupTimeout limits the wait for a link's row.
	lookupTimeout = 10 * time.Second
)

// signingRequest asks for a signed S3 request.
type signingRequest struct {
	Op   string `json:"op"`   // describe, list, head, download, image, zip or upload
	Path string `json:"path"` // a folder or an object below the link's prefix, or the name of a file to upload
	From string `json:"from"` // the continuation token of a listing
	// Mtime is the optional modification time of a file to upload, in the format of package mtime.
	Mtime string `json:"mtime"`

	// A link with a password requires either the password, or the proof from an earlier response.
	Password string `json:"password"`
	Proof    string `json:"proof"`
}

// signingResponse describes a link and, except for the operation describe, holds a signed request.
type signingResponse struct {
	Bucket       string    `json:"bucket"`
	Prefix       string    `json:"prefix"`
	Upload       bool      `json:"upload"`
	File         bool      `json:"file,omitempty"` // Prefix is the key of the only file, whose path is empty
	FileBytesMax int64     `json:"max_file_bytes"`
	Expires      time.Time `json:"expires"`
	Proof        string    `json:"proof,omitempty"` // see checkPassword

	URL string `json:"url,omitempty"` // relative to the S3 endpoint
	// Fields holds the names and values of the form fields that precede the file in the POST of an upload.
	Fields [][2]string `json:"fields,omitempty"`
}

// signRequest signs an S3 request to the given host with a link's secret.
func (h *Handler) signRequest(link identity.Key, host string, in signingRequest) (out signingResponse, err error) {
	s := link.Share
	out = signingResponse{
		Bucket:       s.Bucket,
		Prefix:       s.Prefix,
		Upload:       s.Upload,
		File:         s.File,
		Expires:      link.Expires,
		FileBytesMax: cmp.Or(s.FileBytesMax, FileBytesMax),
	}

	signer := auth.Signer{Key: auth.KeyID(link.ID), Secret: auth.Secret(link.Secret), Region: h.Region, Service: "s3"}
	r := auth.Request{Method: http.MethodGet, Host: host, Path: "/" + s.Bucket + "/"}
	readsFolder := !s.Upload && !s.File
	readsSharedFile := s.File && in.Path == ""
	readsPath := readsFolder || readsSharedFile
	switch {
	case in.Op == "describe":
		return out, nil
	case in.Op == "upload" && s.Upload:
		out.URL = r.Path
		out.Fields, err = h.signUpload(&signer, s, in.Path, in.Mtime)
		return out, err
	case in.Op == "list" && readsFolder:
		r.Query = "list-type=2&encoding-type=url&delimiter=%2F&prefix=" + auth.EscapeQuery(s.Prefix+in.Path)
		if in.From != "" {
			r.Query += "&continuation-token=" + auth.EscapeQuery(in.From)
		}
	case in.Op == "zip" && readsFolder:
		r.Query = "x-granary-zip=&prefix=" + auth.EscapeQuery(s.Prefix+in.Path)
	case (in.Op == "head" || in.Op == "download" || in.Op == "image") && readsPath:
		if !IsDownloadable(s.Prefix + in.Path) {
			return out, badRequest("Browsers cannot download a file named %.80q.", in.Path)
		}
		// As an attachment, an HTML file cannot run scripts in the origin of the page. Without a name, Firefox
		// replaces the extension with the usual one for the content type.
		disposition := mime.FormatMediaType("attachment", map[string]string{"filename": path.Base(s.Prefix + in.Path)})
		r.Path += auth.EscapePath(s.Prefix + in.Path)
		r.Query = "response-content-disposition=" + auth.EscapeQuery(disposition)
		// Under the object's own Cache-Control, a proxy might keep serving it after the link has ended.
		r.Query += "&response-cache-control=private"
		if in.Op == "image" { // under this type, browsers decode every raster format, but never SVG
			r.Query += "&response-content-type=image%2Fpng"
		} else if in.Op == "head" {
			r.Method = http.MethodHead
		}
	default:
		return out, &refusal{http.StatusForbidden, "AccessDenied", fmt.Sprintf("This link cannot %.20q.", in.Op)}
	}

	query, err := signer.Presign(&r, h.Env.Wall(), signatureLifetime)
	out.URL = r.Path + "?" + query
	return out, err
}

// IsDownloadable reports whether a browser can request an object key. It would resolve the segments "." and "..".
func IsDownloadable(key string) bool {
	return key != "" && !slices.ContainsFunc(strings.Split(key, "/"), isDotSegment)
}

func isDotSegment(name string) bool { return name == "." || name == ".." }

// signUpload returns the form of a POST that stores one file without replacing any. Unlike a presigned PUT, a
// POST policy also fixes the metadata: the file is never served as a web page.
//
// The S3 endpoint expects the random folder in the key. It drops the folder, and writes conditionally.
func (h *Handler) signUpload(signer *auth.Signer, s *identity.Share, name, modified string) (fields [][2]string,
	err error) {
	if name == "" || len(name) > identity.ShareFileNameMax || isDotSegment(name) || strings.ContainsAny(name, `/\`) ||
		strings.ContainsFunc(name, unicode.IsControl) || strings.Contains(name, "${filename}") {
		return nil, badRequest("The file name %.80q is not allowed.", name)
	}

	// With a right-to-left override, the owner would see "gpj.exe" as "exe.jpg". The characters are not refused,
	// because some programs put them into the names of ordinary files.
	name = strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			return '_'
		}
		return r
	}, name)

	now := h.Env.Wall()
	fields = [][2]string{{"content-disposition", "attachment"}, {"content-type", "application/octet-stream"},
		{"key", fmt.Sprintf("%s%s-%x/%s", s.Prefix, now.Format("20060102T150405Z"), h.Env.Secret(8), name)}}
	if modified != "" {
		if _, ok := mtime.Parse(modified); !ok {
			return nil, badRequest("The file's date %.40q is not a number of Unix seconds.", modified)
		}
		fields = append(fields, [2]string{mtime.Header, modified})
	}

	// The policy fixes the value of every field, so that a guest can change none.
	conditions := []any{[]any{"content-length-range", 0, cmp.Or(s.FileBytesMax, FileBytesMax)},
		map[string]string{"bucket": s.Bucket}}
	for _, f := range fields {
		conditions = append(conditions, map[string]string{f[0]: f[1]})
	}
	for _, name := range []string{"$x-amz-algorithm", "$x-amz-credential", "$x-amz-date"} {
		conditions = append(conditions, []string{"starts-with", name, ""})
	}

	document, err := json.Marshal(map[string]any{
		"expiration": now.Add(signatureLifetime).Format(time.RFC3339),
		"conditions": conditions,
	})
	for _, f := range signer.SignPolicy(base64.StdEncoding.EncodeToString(document), now) {
		fields = append(fields, [2]string{f.Name, f.Value})
	}
	return fields, err
}
