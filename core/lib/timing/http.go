package timing

import (
	"io"
	"net/http"
)

// RequestBody is a request body whose reads are charged to ClientBody.
type RequestBody struct {
	Body   io.Reader
	Record *Record
}

// Read implements io.Reader.
func (b RequestBody) Read(p []byte) (int, error) {
	defer b.Record.Begin(ClientBody).End()
	return b.Body.Read(p)
}

// ResponseWriter is an http.ResponseWriter whose writes are charged to ClientRead.
type ResponseWriter struct {
	http.ResponseWriter
	Record *Record
}

// Write implements io.Writer.
func (w *ResponseWriter) Write(p []byte) (int, error) {
	defer w.Record.Begin(ClientRead).End()
	return w.ResponseWriter.Write(p)
}

// Unwrap returns the underlying writer for http.ResponseController.
func (w *ResponseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
