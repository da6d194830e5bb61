package s3

import (
	"errors"
	"net/http"
	"strconv"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// clientGone is the error code for a request whose client has disconnected. Its status, 499 as in nginx, is
// only logged.
var clientGone = s3err.Code{Name: "ClientClosedRequest", Status: 499, Message: "The client closed the connection."}

// sendError logs an error and sends it as the response. It returns response.ErrAborted if the response has already
// begun or the client has disconnected.
func (exc *exchange) sendError(err error) error {
	f := s3err.From(err, exc.running && exc.r.Op.Writes())
	begun := exc.w.HasBegun()

	// A failure that the client caused by leaving is no server error. An interruption cancels the same context.
	if (begun || f.Status >= 500) && rt.Abandoned(exc.r.Env, exc.r.HTTP.Context()) && !exc.w.Interrupted() {
		f, begun = &s3err.Error{Code: &clientGone, Cause: err}, true
	}

	exc.logFailure(f, err, begun)
	exc.w.ErrorCode = f.Name
	if begun {
		exc.w.Status = f.Status
		return response.ErrAborted
	}

	if f.Status == http.StatusNotModified {
		return exc.w.SendEmpty(f.Status)
	}

	exc.setDeleteMarkerHeaders(err)
	exc.setRegionHeader(err)
	if f.RetryAfter > 0 {
		exc.w.SetHeader("Retry-After", strconv.Itoa(f.RetryAfter))
		exc.w.SetHeader("X-Amz-Retry-After", strconv.Itoa(1000*f.RetryAfter)) // milliseconds; boto3 reads only this
	}

	isOperator := operatorOf(exc.r.HTTP.Context()).ID != ""
	if exc.r.Signer.Key.Share != nil {
		f = forGuest(f)
	} else if isOperator && f.Status >= 500 && f.Cause != nil {
		f = &s3err.Error{Code: f.Code, Message: f.Code.Message + " " + f.Cause.Error(), Details: f.Details}
	}
	d := s3xml.Writer{Buf: make([]byte, 0, 1024)}
	if exc.wrapsErrors {
		exc.writeErrorResponse(&d, f)
	} else {
		exc.writeErrorDocument(&d, f)
	}
	return exc.w.SendXML(f.Status, &d)
}

// forGuest returns an error as the holder of a share link may see it, who may be a stranger to the link's owner. Most
// messages can name users, groups or policy statements, or state how much the owner has stored. The exceptions
// describe only the request, such as a folder that is too large for a ZIP file.
func forGuest(f *s3err.Error) *s3err.Error {
	if f.Name == "InvalidRequest" || f.Name == "NoSuchKey" {
		return f
	}
	return &s3err.Error{Code: f.Code, Details: f.Details}
}

// writeErrorDocument builds an S3 error document, which has no XML namespace.
func (exc *exchange) writeErrorDocument(d *s3xml.Writer, f *s3err.Error) {
	d.Buf = append(d.Buf, s3xml.Declaration...)
	d.Open("Error")
	d.WriteText("Code", f.Name)
	d.WriteText("Message", f.ClientMessage())
	details := f.Details
	if len(details) == 0 {
		details = exc.defaultDetails(f)
	}
	for _, e := range details {
		d.WriteText(e.Name, e.Value)
	}
	d.WriteText("Resource", exc.r.Path)
	d.WriteText("RequestId", exc.r.ID)
	d.WriteText("HostId", exc.h.host)
	d.Close("Error")
}

// defaultDetails returns the elements with which S3 names the subject of an error, for errors of the store, which
// does not know the request.
func (exc *exchange) defaultDetails(f *s3err.Error) []s3err.Detail {
	param := func(name string) string { return s3err.Sanitize(exc.r.Params.Get(name)) }
	switch {
	case f.Name == "NoSuchKey":
		return []s3err.Detail{{Name: "Key", Value: string(exc.r.Key)}}
	case f.Name == "NoSuchVersion":
		return []s3err.Detail{{Name: "Key", Value: string(exc.r.Key)}, {Name: "VersionId", Value: param("versionId")}}
	case f.Name == "NoSuchBucket" || f.Name == "BucketNotEmpty":
		return []s3err.Detail{{Name: "BucketName", Value: exc.r.BucketName}}
	case f.Name == "NoSuchUpload" || f.Name == "InvalidPart" || f.Name == "InvalidPartOrder":
		return []s3err.Detail{{Name: "UploadId", Value: param("uploadId")}}
	case f.Name == "MethodNotAllowed" && f.Cause != nil:
		return []s3err.Detail{{Name: "Method", Value: exc.r.HTTP.Method}, {Name: "ResourceType", Value: "DeleteMarker"}}
	case errors.Is(f.Cause, object.ErrBadVersion) && exc.r.Version != "":
		return []s3err.Detail{{Name: "ArgumentName", Value: "versionId"}, {
			Name:  "ArgumentValue",
			Value: param("versionId"),
		}}
	case errors.Is(f.Cause, object.ErrPrecondition),
		f.Name == "ConditionalRequestConflict" && exc.r.Condition.IsSet():
		return []s3err.Detail{{Name: "Condition", Value: exc.failedConditionHeader()}}
	}
	return nil
}

// logFailure writes the single log line for a failed request, at Info level for client errors and Warn level
// for server errors. 304 and 404 responses are not logged.
func (exc *exchange) logFailure(f *s3err.Error, err error, truncated bool) {
	write := exc.r.Env.Info
	if f.Status >= 500 {
		write = exc.r.Env.Warn
	}
	if f.Status == http.StatusNotModified || f.Status == http.StatusNotFound {
		return
	}
	write("request failed", "request", exc.r.ID, "operation", exc.r.OpName, "status", f.Status, "code", f.Name,
		"bucket", exc.r.BucketName, "key", s3err.Sanitize(string(exc.r.Key)), "signer", string(exc.r.Signer.Key.ID),
		"cut_off", truncated, "error", redactedErrorText(err))
}

// redactedErrorText returns the text of an error without any signature material.
func redactedErrorText(err error) string {
	if a, ok := errors.AsType[*auth.Error](err); ok {
		return a.Error()
	}
	return err.Error()
}

// setRegionHeader names the region in the error responses from which SDKs learn it: that to a signature for another
// region, and that to a HeadBucket which is denied, because they may send it without credentials.
func (exc *exchange) setRegionHeader(err error) {
	a, isAuthError := errors.AsType[*auth.Error](err)
	isWrongRegion := isAuthError && a.Region != ""
	isDeniedHead := exc.r.Op == operation.HeadBucket && exc.w.ErrorCode == "AccessDenied"
	if isWrongRegion || isDeniedHead {
		exc.w.SetHeader("X-Amz-Bucket-Region", exc.h.config.Region)
	}
}

// setDeleteMarkerHeaders sets the delete marker response headers if err reports a delete marker.
func (exc *exchange) setDeleteMarkerHeaders(err error) {
	var m *object.DeleteMarkerError
	if !errors.As(err, &m) || exc.r.Op == operation.CopyObject || exc.r.Op == operation.UploadPartCopy {
		return
	}
	exc.w.SetHeader("X-Amz-Delete-Marker", "true")
	exc.w.SetVersionHeader(exc.bucket(), m.Version)
	if m.Requested {
		exc.w.SetHeader("Allow", http.MethodDelete)
		exc.w.SetModifiedHeaders(m.Modified(), m.ExplicitDate != 0, m.DateRestored)
	}
}

// failedConditionHeader returns If-Match or If-None-Match, whichever made a conditional write fail. The s3fs
// client reads this name from the error response.
func (exc *exchange) failedConditionHeader() string {
	if exc.r.Condition.Absent {
		return "If-None-Match"
	}
	return "If-Match"
}
