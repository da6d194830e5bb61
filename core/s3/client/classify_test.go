package client

import (
	"fmt"
	"io"
	"net/http"
	"testing"
)

func TestClassify(t *testing.T) {
	for _, tt := range []struct {
		err         error
		want        ErrorClass
		isPermanent bool
	}{
		{io.ErrUnexpectedEOF, Transient, false},
		{&Error{Status: 200, Code: "InternalError"}, Transient, false},
		{&Error{Status: 301}, Redirected, false},
		{&Error{Status: 400, Code: "InvalidArgument"}, Refused, true},
		{&Error{Status: 400, Code: "RequestTimeout"}, Transient, false},
		{&Error{Status: 400, Code: "NotImplemented"}, Unsupported, true},
		{&Error{Status: 405}, Unsupported, true},
		{&Error{Status: 405, Header: http.Header{"X-Amz-Delete-Marker": {"true"}}}, Refused, true},
		{&Error{Status: 408}, Transient, false},
		{&Error{Status: 409, Code: "ConditionalRequestConflict"}, Transient, false},
		{&Error{Status: 429}, Transient, false},
		{&Error{Status: 500, Code: "BlockLost"}, Lost, false},
		{&Error{Status: 501}, Unsupported, false},
		{&Error{Status: 503}, Transient, false},
		{&Error{Status: 507}, Full, false},
	} {
		err := fmt.Errorf("wrapped: %w", tt.err)
		if got := Classify(err); got != tt.want || IsPermanentError(err) != tt.isPermanent {
			t.Errorf("%v: class %d, permanent %v; want %d, %v", err, got, IsPermanentError(err), tt.want,
				tt.isPermanent)
		}
	}
}
