package route

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
)

// ResponseMax is the size of the largest response that [Operation.Call] reads, in bytes.
const ResponseMax = 64 << 20

// Client carries requests to the admin API of one node.
type Client interface {
	// Send sends a request whose URL has only a path and a query. It adds the node's address and any token.
	Send(*http.Request) (*http.Response, error)
	// String names the node in error messages, for example "the server at https://host:3903".
	String() string
}

// Call runs an operation with a JSON response, and stores the result in out unless that is nil.
//
// Errors: *Error if the node rejected the request. After any other error, the request may have taken effect.
func (o Operation[In, Out]) Call(ctx context.Context, c Client, in In, out *Out) error {
	if out == nil {
		return endpoint(o).call(ctx, c, in, http.NoBody, nil)
	}
	var result Out // decoding into out would keep its old values for absent fields
	err := endpoint(o).call(ctx, c, in, http.NoBody, &result)
	if err == nil {
		*out = result
	}
	return err
}

// Upload is like Call for a raw operation whose handler reads a request body.
func (o Operation[In, Out]) Upload(ctx context.Context, c Client, in In, body io.Reader) (out Out, err error) {
	err = endpoint(o).call(ctx, c, in, body, &out)
	return out, err
}

func (e endpoint) call(ctx context.Context, c Client, in any, upload io.Reader, out any) error {
	body, err := e.open(ctx, c, in, upload)
	if err != nil {
		return err
	}
	defer body.Close()
	raw, err := io.ReadAll(io.LimitReader(body, ResponseMax))
	if err != nil {
		return fmt.Errorf("read the response from %s: %w", c, err)
	}
	if out == nil {
		return nil
	}
	if err := json.Unmarshal(raw, out); err != nil {
		return fmt.Errorf("invalid response from %s (does it run a different version?): %w", c, err)
	}
	return nil
}

// Open starts an operation and returns the body of its response, which the caller must close. It is meant for
// streams and for responses that are not JSON. Its errors are those of Call.
func (o Operation[In, Out]) Open(ctx context.Context, c Client, in In) (io.ReadCloser, error) {
	return endpoint(o).open(ctx, c, in, http.NoBody)
}

func (e endpoint) open(ctx context.Context, c Client, in any, body io.Reader) (io.ReadCloser, error) {
	d, target := e.description, e.path
	if query := d.encodeQuery(in); query != "" {
		target += "?" + query
	}

	if d.Body != nil {
		raw, err := json.Marshal(in)
		if err != nil {
			return nil, fmt.Errorf("encode the request %s: %w", d.Pattern(), err)
		}
		body = bytes.NewReader(raw)
	}

	r, err := http.NewRequestWithContext(ctx, d.Method, target, body)
	if err != nil {
		return nil, err
	}
	if d.Body != nil {
		r.Header.Set("Content-Type", MediaJSON)
	}
	if e.asksCatchUp {
		r.Header.Set(CatchUpHeader, "true")
	}

	resp, err := c.Send(r)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, ReadError(c, resp)
	}
	return resp.Body, nil
}

// ReadError reads and closes the response to a failed request. It returns an *Error if the body is one, and
// otherwise an error that quotes the body, which may come from a proxy or another program.
func ReadError(c Client, resp *http.Response) error {
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, ResponseMax))
	if err != nil {
		return fmt.Errorf("read the response from %s: %w", c, err)
	}
	failure := &Error{Status: resp.StatusCode}
	if json.Unmarshal(raw, failure) != nil || failure.Message == "" {
		return fmt.Errorf("%s returned %s: %.200q", c, resp.Status, raw)
	}
	return failure
}
