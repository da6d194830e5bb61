package mail

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"granary/core/api/k2v"
	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// Gateway is an in-process HTTP client that routes a mail store's requests to the node's S3 and K2V handlers.
// It signs each request with the current secret of the access key mail.AccessKeyID, so the key can be rotated at
// any time. All fields must be set. It is safe for concurrent use.
type Gateway struct {
	Env     rt.Env
	Keys    *identity.Store
	Locks   *bucket.ClusterStore // its cluster locks let one node at a time create the access key
	Ready   func() error         // returns an error while the node cannot serve requests
	Region  string
	S3, K2V http.Handler
}

// NewStoreConfig returns the configuration of a mail store that sends its requests through gateway, which must
// be a Gateway or forward to one.
func NewStoreConfig(env rt.Env, gateway outbound.Client) mail.Config {
	// The clients have no credentials, because the Gateway signs the requests.
	return mail.Config{
		Vault: NewVault(env),
		K2V:   client.Client{HTTP: gateway, Endpoint: "http://" + k2v.SigningService, Now: env.Wall},
		S3:    s3client.Bucket{Env: env, HTTP: gateway, Endpoint: "http://s3"},
	}
}

// EnsureAccessKey creates the mail server's access key if it does not exist. A cluster-wide lock serializes
// creation. Should two nodes both hold the lock, the later secret wins and both use it.
func (g *Gateway) EnsureAccessKey(ctx context.Context) error {
	if _, err := g.accessKey(ctx); !errors.Is(err, identity.ErrNoSuchKey) {
		return err
	}
	release, err := g.Locks.AcquireLock(ctx, "mail key")
	if err != nil {
		return err
	}
	defer release()
	if _, err = g.accessKey(ctx); errors.Is(err, identity.ErrNoSuchKey) {
		_, err = g.Keys.PutKey(ctx, identity.Key{
			ID:            mail.AccessKeyID,
			Secret:        rand.Text() + rand.Text(),
			Name:          "mail server",
			CreateBuckets: true,
			ReuseName:     true, // the secret is new, so a deleted key stays revoked
		})
	}
	return err
}

// accessKey returns the mail server's access key.
func (g *Gateway) accessKey(ctx context.Context) (identity.Key, error) {
	if err := g.Ready(); err != nil {
		return identity.Key{}, err
	}
	k, err := g.Keys.Key(ctx, mail.AccessKeyID)
	if errors.Is(err, identity.ErrNoSuchKey) {
		err = fmt.Errorf("mail has no users yet (create one with granary mail user add): %w", err)
	}
	return k, err
}

// Do implements outbound.Client. The request's host must be k2v or s3. The response body is streamed.
func (g *Gateway) Do(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	if err := g.signRequest(r); err != nil {
		r.Body.Close()
		return nil, err
	}
	endpoint := g.S3
	if r.Host == k2v.SigningService {
		endpoint = g.K2V
	}
	body, pipe := io.Pipe()
	w := &pipeResponseWriter{PipeWriter: pipe, header: http.Header{}, head: make(chan *http.Response, 1)}
	g.Env.Spawn("mail request", func() { w.runHandler(g.Env, endpoint, r) })
	resp := <-w.head
	resp.Body = body
	return resp, nil
}

// signRequest signs a request with the mail access key, replacing any existing signature.
func (g *Gateway) signRequest(r *http.Request) error {
	k, err := g.accessKey(r.Context())
	if err != nil {
		return err
	}
	signer := auth.Signer{
		Key:       auth.KeyID(k.ID),
		Secret:    auth.Secret(k.Secret),
		Region:    g.Region,
		Service:   r.Host,
		PathTwice: r.Host == k2v.SigningService,
	}
	parts := auth.NewRequest(r, r.URL.EscapedPath(), r.URL.RawQuery)
	_, err = signer.Sign(&parts, g.Env.Wall(), r.Header.Get("X-Amz-Content-Sha256"))
	return err
}

// pipeResponseWriter is an http.ResponseWriter that streams the response body into a pipe.
type pipeResponseWriter struct {
	*io.PipeWriter
	header http.Header
	head   chan *http.Response // receives the status and headers once
	sent   bool
}

// runHandler passes a request to an endpoint. If the handler panics or aborts the response, reading the body fails.
func (w *pipeResponseWriter) runHandler(env rt.Env, endpoint http.Handler, r *http.Request) {
	stop := context.AfterFunc(r.Context(), func() { w.CloseWithError(r.Context().Err()) })
	defer func() {
		stop()
		r.Body.Close()
		v := recover()
		if v == nil {
			w.WriteHeader(http.StatusOK)
			w.Close()
			return
		}
		if v != http.ErrAbortHandler {
			rt.ReportPanic(env, "mail request", v)
		}
		w.WriteHeader(http.StatusInternalServerError)
		w.CloseWithError(io.ErrUnexpectedEOF)
	}()
	endpoint.ServeHTTP(w, r)
}

// Header implements http.ResponseWriter.
func (w *pipeResponseWriter) Header() http.Header { return w.header }

// WriteHeader hands the status and headers to the waiting Gateway.Do call. Later calls have no effect.
func (w *pipeResponseWriter) WriteHeader(status int) {
	if w.sent {
		return
	}
	w.sent = true
	resp := &http.Response{StatusCode: status, Header: http.Header{}, ContentLength: -1}
	for name, values := range w.header {
		resp.Header[http.CanonicalHeaderKey(name)] = values
	}
	if n, err := strconv.ParseInt(resp.Header.Get("Content-Length"), 10, 64); err == nil {
		resp.ContentLength = n
	}
	w.head <- resp
}

// Write sends the header if necessary, and blocks until the client has read p from the response body.
func (w *pipeResponseWriter) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.PipeWriter.Write(p)
}
