package mail

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"granary/core/api/admin"
	"granary/core/api/k2v"
	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
	"granary/core/store/bucket"
)

// Gateway takes the requests of a mail store to the endpoints of its node, without a socket. It signs them
// with the present secret of the access key admin.MailKey, so that key can be rotated at any time. All fields
// must be set. Safe for concurrent use.
type Gateway struct {
	Env     rt.Env
	Keys    *bucket.Store
	Ready   func() error // why the node cannot serve
	Region  string
	S3, K2V http.Handler
}

// Through returns the configuration of a store whose requests go to a Gateway. way is the Gateway, or leads
// to one.
func Through(env rt.Env, way outbound.Client) mail.Config {
	return mail.Config{Vault: NewVault(env), // no key: the Gateway signs
		K2V: client.Client{HTTP: way, Endpoint: "http://" + k2v.Service, Now: env.Wall},
		S3:  s3client.Bucket{Env: env, HTTP: way, Endpoint: "http://s3"}}
}

// CreateKey creates the access key of mail, unless it exists. A lock of the cluster lets one node do that. If
// two hold the lock, the later secret wins and both use it.
func (g *Gateway) CreateKey(ctx context.Context) error {
	if _, err := g.key(ctx); !errors.Is(err, bucket.ErrNoSuchKey) {
		return err
	}
	release, err := g.Keys.Lock(ctx, "mail key")
	if err != nil {
		return err
	}
	defer release()
	if _, err = g.key(ctx); errors.Is(err, bucket.ErrNoSuchKey) {
		_, err = g.Keys.PutKey(ctx, bucket.Key{ID: admin.MailKey, Secret: rand.Text() + rand.Text(),
			Name: "mail server", CreateBuckets: true})
	}
	return err
}

// key returns the access key of mail.
func (g *Gateway) key(ctx context.Context) (bucket.Key, error) {
	if err := g.Ready(); err != nil {
		return bucket.Key{}, err
	}
	k, err := g.Keys.Key(ctx, admin.MailKey)
	if errors.Is(err, bucket.ErrNoSuchKey) {
		err = fmt.Errorf("mail has no users yet, see granary mail user add: %w", err)
	}
	return k, err
}

// Do implements outbound.Client. The request's host is k2v or s3. The body of the answer is streamed.
func (g *Gateway) Do(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	if err := g.sign(r); err != nil {
		r.Body.Close()
		return nil, err
	}
	endpoint := g.S3
	if r.Host == k2v.Service {
		endpoint = g.K2V
	}
	body, pipe := io.Pipe()
	w := &response{PipeWriter: pipe, header: http.Header{}, head: make(chan *http.Response, 1)}
	g.Env.Spawn("mail request", func() { w.serve(endpoint, r) })
	answer := <-w.head
	answer.Body = body
	return answer, nil
}

// sign signs a request, in place of any signature that it has.
func (g *Gateway) sign(r *http.Request) error {
	k, err := g.key(r.Context())
	if err != nil {
		return err
	}
	signer := auth.Signer{Key: auth.KeyID(k.ID), Secret: auth.Secret(k.Secret), Region: g.Region,
		Service: r.Host, PathTwice: r.Host == k2v.Service}
	_, err = signer.Sign(&auth.Request{Method: r.Method, Path: r.URL.EscapedPath(), Query: r.URL.RawQuery,
		Host: r.Host, Header: r.Header, ContentLength: r.ContentLength}, g.Env.Wall(),
		r.Header.Get("X-Amz-Content-Sha256"))
	return err
}

// response is an http.ResponseWriter whose body goes into a pipe.
type response struct {
	*io.PipeWriter
	header http.Header
	head   chan *http.Response // gets one
	sent   bool
}

// serve lets an endpoint answer a request. An answer that the endpoint aborts ends with an error.
func (w *response) serve(endpoint http.Handler, r *http.Request) {
	stop := context.AfterFunc(r.Context(), func() { w.CloseWithError(r.Context().Err()) })
	defer func() {
		stop()
		r.Body.Close()
		switch v := recover(); v {
		case nil:
			w.WriteHeader(http.StatusOK)
			w.Close()
		case http.ErrAbortHandler:
			w.WriteHeader(http.StatusInternalServerError)
			w.CloseWithError(io.ErrUnexpectedEOF)
		default:
			panic(v)
		}
	}()
	endpoint.ServeHTTP(w, r)
}

// Header implements http.ResponseWriter.
func (w *response) Header() http.Header { return w.header }

// WriteHeader implements http.ResponseWriter.
func (w *response) WriteHeader(status int) {
	if w.sent {
		return
	}
	w.sent = true
	answer := &http.Response{StatusCode: status, Header: http.Header{}, ContentLength: -1}
	for name, values := range w.header {
		answer.Header[http.CanonicalHeaderKey(name)] = values
	}
	if n, err := strconv.ParseInt(answer.Header.Get("Content-Length"), 10, 64); err == nil {
		answer.ContentLength = n
	}
	w.head <- answer
}

// Write implements http.ResponseWriter.
func (w *response) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.PipeWriter.Write(p)
}
