package s3

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// setHeader sets a response header. name must be in canonical form.
func (c *request) setHeader(name, value string) { c.w.Header()[name] = []string{value} }

// writeHeader sends the response status and headers. length is the Content-Length, or -1 to omit it.
func (c *request) writeHeader(status int, length int64) {
	if length >= 0 {
		c.setHeader("Content-Length", strconv.FormatInt(length, 10))
	}
	if c.encryptedAtRest && status < 300 {
		c.setHeader(sseHeader, "AES256")
	}
	c.status = status
	c.interrupter.BeginResponse(c.w.Header())
	c.w.WriteHeader(status)
}

// sendEmpty sends a response without a body.
func (c *request) sendEmpty(status int) error {
	length := int64(0)
	if status == http.StatusNoContent || status == http.StatusNotModified {
		length = -1
	}
	c.writeHeader(status, length)
	return nil
}

// sendXML sends an XML document as the response, or only the remainder if keep-alive output has already
// begun.
func (c *request) sendXML(status int, d *xmlWriter) error {
	text := d.b
	if c.keepAliveStarted {
		c.status, text = status, text[len(xmlDeclaration):]
	} else {
		c.setHeader("Content-Type", "application/xml")
		c.writeHeader(status, int64(len(text)))
	}
	if c.http.Method == http.MethodHead {
		return nil
	}
	n, err := c.w.Write(text)
	c.sent += int64(n)
	if err != nil {
		return errAborted
	}
	return nil
}

// sendXMLResult sends a 200 response with the XML document that build writes into a pooled buffer.
func (c *request) sendXMLResult(build func(*xmlWriter)) error {
	d := xmlWriter{b: c.h.bufferPool.get()}
	defer func() { c.h.bufferPool.put(d.b) }()
	build(&d)
	// a completed write must not fail for lack of memory, and its response is no larger than its request
	// allows
	if !c.op.writes {
		memory := c.h.documents.NewResponseReservation(c.ctx)
		defer memory.Release()
		if err := memory.Reserve(len(d.b)); err != nil {
			return err
		}
	}
	return c.sendXML(http.StatusOK, &d)
}

// clientGone is the error code for a request whose client has disconnected. Its status, 499 as in nginx, is
// only logged.
var clientGone = s3ErrorCode{"ClientClosedRequest", 499, "The client closed the connection."}

// sendError logs an error and sends it as the response. It returns errAborted if the response has already
// begun or the client has disconnected.
func (c *request) sendError(err error) error {
	f := toAPIError(err, c.running && c.op.writes)
	begun := c.status != 0 && !c.keepAliveStarted
	if (begun || f.status >= 500) && rt.Abandoned(c.h.env, c.http.Context()) && !c.interrupter.Interrupted() {
		f, begun = &apiError{s3ErrorCode: &clientGone, cause: err}, true
	}
	c.logFailure(f, err, begun)
	c.errorCode = f.name
	if begun {
		c.status = f.status
		return errAborted
	}
	if f.status == http.StatusNotModified {
		return c.sendEmpty(f.status)
	}
	c.setDeleteMarkerHeaders(err)
	if f.retryAfter > 0 {
		c.setHeader("Retry-After", strconv.Itoa(f.retryAfter))
	}
	d := xmlWriter{b: make([]byte, 0, 1024)}
	if c.wrapsErrors {
		c.writeErrorResponse(&d, f)
	} else {
		c.writeErrorDocument(&d, f)
	}
	return c.sendXML(f.status, &d)
}

// writeErrorDocument builds an S3 error document, which has no XML namespace.
func (c *request) writeErrorDocument(d *xmlWriter, f *apiError) {
	d.b = append(d.b, xmlDeclaration...)
	d.open("Error")
	d.writeText("Code", f.name)
	d.writeText("Message", f.clientMessage())
	details := f.details
	if len(details) == 0 {
		details = c.defaultDetails(f)
	}
	for _, e := range details {
		d.writeText(e.name, e.value)
	}
	d.writeText("Resource", c.path)
	d.writeText("RequestId", c.id)
	d.writeText("HostId", c.h.host)
	d.close("Error")
}

// defaultDetails returns the elements with which S3 names the subject of an error, for errors of the store, which
// does not know the request.
func (c *request) defaultDetails(f *apiError) []queryParam {
	param := func(name string) string { return sanitizeForMessage(c.params.get(name)) }
	switch {
	case f.name == "NoSuchKey":
		return []queryParam{{"Key", string(c.key)}}
	case f.name == "NoSuchVersion":
		return []queryParam{{"Key", string(c.key)}, {"VersionId", param("versionId")}}
	case f.name == "NoSuchBucket" || f.name == "BucketNotEmpty":
		return []queryParam{{"BucketName", c.bucketName}}
	case f.name == "NoSuchUpload" || f.name == "InvalidPart" || f.name == "InvalidPartOrder":
		return []queryParam{{"UploadId", param("uploadId")}}
	case f.name == "MethodNotAllowed" && f.cause != nil:
		return []queryParam{{"Method", c.http.Method}, {"ResourceType", "DeleteMarker"}}
	case errors.Is(f.cause, object.ErrBadVersion) && c.version != "":
		return []queryParam{{"ArgumentName", "versionId"}, {"ArgumentValue", param("versionId")}}
	case errors.Is(f.cause, object.ErrPrecondition),
		f.name == "ConditionalRequestConflict" && c.write.Condition.IsSet():
		return []queryParam{{"Condition", c.failedConditionHeader()}}
	}
	return nil
}

// logFailure writes the single log line for a failed request, at Info level for client errors and Warn level
// for server errors. 304 and 404 responses are not logged.
func (c *request) logFailure(f *apiError, err error, truncated bool) {
	write := c.h.env.Info
	if f.status >= 500 {
		write = c.h.env.Warn
	}
	if f.status == http.StatusNotModified || f.status == http.StatusNotFound {
		return
	}
	write("request failed", "request", c.id, "operation", c.opName, "status", f.status, "code", f.name,
		"bucket", c.bucketName, "key", sanitizeForMessage(string(c.key)), "signer", string(c.signer.Key.ID),
		"cut_off", truncated, "error", redactedErrorText(err))
}

// redactedErrorText returns the text of an error without any signature material.
func redactedErrorText(err error) string {
	if a, ok := errors.AsType[*auth.Error](err); ok {
		return a.Error()
	}
	return err.Error()
}

// setChecksumHeaders sets the x-amz-checksum-* response headers.
func (c *request) setChecksumHeaders(sums []object.Checksum) {
	for _, s := range sums {
		if name := checksumHeader(s.Algo); name != "" {
			c.setHeader(name, s.Value)
			if s.Type != "" {
				c.setHeader("X-Amz-Checksum-Type", s.Type)
			}
		}
	}
}

// checksumHeader returns the canonical header name for a checksum algorithm, or "" if the algorithm is
// unknown.
func checksumHeader(algo string) string {
	a, err := auth.ParseAlgorithm(algo)
	if err != nil {
		return ""
	}
	return a.HeaderName()
}

// writeChecksums appends the checksum elements of an object and their ChecksumType.
func (d *xmlWriter) writeChecksums(sums []object.Checksum) {
	typ := ""
	for _, s := range sums {
		if checksumHeader(s.Algo) != "" {
			d.writeText("Checksum"+s.Algo, s.Value)
			typ = s.Type
		}
	}
	d.writeTextIfNotEmpty("ChecksumType", typ)
}

// quoteETag encloses an ETag in double quotes.
func quoteETag(etag string) string { return `"` + etag + `"` }

// unquoteETag strips whitespace and quotes from an ETag, since clients send it with or without them.
func unquoteETag(etag string) string { return strings.Trim(strings.TrimSpace(etag), `"`) }

// formatHTTPTime formats a time as an HTTP date.
func formatHTTPTime(t time.Time) string { return t.UTC().Format(http.TimeFormat) }

// itoa formats n in decimal.
func itoa(n int64) string { return strconv.FormatInt(n, 10) }
