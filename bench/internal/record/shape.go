package record

import (
	"bytes"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// omittedHeaders lists headers that are omitted because they follow from the body, the connection or the
// signature.
var omittedHeaders = map[string]bool{
	"Accept":          true,
	"Accept-Encoding": true,
	"Accept-Language": true,
	"Authorization":   true,
	"Connection":      true,
	"Content-Length":  true,
	"Date":            true,
	"User-Agent":      true,
	"X-Amz-Date":      true,
}

// redactedHeaders lists headers whose values are redacted because they identify the machine or the call.
var redactedHeaders = map[string]bool{
	"Amz-Sdk-Invocation-Id": true,
	"X-Amz-Security-Token":  true,
	"X-Amz-User-Agent":      true,
	"X-Amzn-Trace-Id":       true,
}

// redactedParams matches the query parameters that identify the time, the access key or an upload.
var redactedParams = regexp.MustCompile(`((?:X-Amz-(?:Credential|Date|Signature)|uploadId)=)[^&]*`)

// formatRequest writes a request as text: the request line, the headers by name, and the body with "| " before each
// line. A body in the aws-chunked encoding is shown decoded, with "~ " before the fields of its trailer.
func formatRequest(r *http.Request, body []byte) string {
	var b strings.Builder
	b.WriteString(r.Method + " " + redactedParams.ReplaceAllString(r.RequestURI, "${1}-") + "\n")
	mode := r.Header.Get("X-Amz-Content-Sha256")
	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		value := strings.Join(r.Header[name], ",")
		if omittedHeaders[name] || (name == "X-Amz-Content-Sha256" && len(mode) == 64) {
			continue
		}
		if redactedHeaders[name] {
			value = "-"
		}
		b.WriteString(name + ": " + value + "\n")
	}
	var trailer []string
	if strings.HasPrefix(mode, "STREAMING-") {
		body, trailer = decodeAWSChunked(body)
	}
	if len(body) > 0 {
		b.WriteString("| " + strings.ReplaceAll(string(body), "\n", "\n| ") + "\n")
	}
	for _, field := range trailer {
		b.WriteString("~ " + field + "\n")
	}
	return b.String()
}

// decodeAWSChunked decodes a body in the aws-chunked encoding as far as it is well-formed.
func decodeAWSChunked(wire []byte) (body []byte, trailer []string) {
	for {
		line, rest, _ := bytes.Cut(wire, []byte("\r\n"))
		size, _, _ := strings.Cut(string(line), ";")
		n, err := strconv.ParseUint(size, 16, 31)
		if err != nil || (n > 0 && int(n)+2 > len(rest)) {
			return body, nil
		}
		if n == 0 {
			for field := range strings.SplitSeq(string(rest), "\r\n") {
				if field != "" && !strings.HasPrefix(field, "x-amz-trailer-signature") {
					trailer = append(trailer, field)
				}
			}
			return body, trailer
		}
		body, wire = append(body, rest[:n]...), rest[n+2:]
	}
}
