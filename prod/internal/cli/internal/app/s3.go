package app

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/prod/internal/daemon"
	"granary/prod/internal/network/outbound"
	"granary/prod/internal/system/sched"
)

// NewS3Client returns an S3 client for a bucket. It uses the endpoint and access key in the variables that granary
// env prints. Without them, it sends its requests through the admin API, as the operator. owner is the access key
// that owns the buckets that an operator creates. It defaults to the key of a --dev store, or to the only key.
func (a *App) NewS3Client(bucket, owner string) (*s3client.Bucket, error) {
	b := &s3client.Bucket{
		Name:     bucket,
		Endpoint: a.Getenv("AWS_ENDPOINT_URL"),
		Key:      a.Getenv("AWS_ACCESS_KEY_ID"),
		Secret:   a.Getenv("AWS_SECRET_ACCESS_KEY"),
		Region:   cmp.Or(a.Getenv("AWS_REGION"), a.Getenv("AWS_DEFAULT_REGION")),
	}
	if b.Endpoint == "" || b.Key == "" || b.Secret == "" {
		return a.NewOperatorS3Client(bucket, owner)
	}
	if owner != "" {
		return nil, UsageError(errors.New("--owner cannot be combined with the access key in the environment, " +
			"which would own new buckets: unset AWS_ACCESS_KEY_ID"))
	}
	b.Env, b.HTTP = sched.New(rt.NodeID{}, sched.Options{}), outbound.NewHTTPClient()
	return b, a.CheckEnvironmentKey(b.Key)
}

// CheckEnvironmentKey refuses an access key from the environment if another store may be meant: a flag or
// GRANARY_ADMIN_URL names one that lacks the key, or cannot tell. The command would otherwise act on the environment's
// store, and perhaps delete files there. GRANARY_DATA_DIR does not count, because every container has it.
func (a *App) CheckEnvironmentKey(id string) error {
	if cmp.Or(a.Admin, a.Data, a.Config, a.Getenv("GRANARY_ADMIN_URL")) == "" {
		return nil
	}
	const store = "the store that --admin, --data, --config or GRANARY_ADMIN_URL names"
	err := Call(a, admin.GetKey.For(id), nil, nil)
	if refusal, ok := errors.AsType[*route.Error](err); ok && refusal.Code == "no_such_key" {
		return UsageError(errors.New("the access key in the environment is not of " + store +
			": unset AWS_ACCESS_KEY_ID, or do not name that store"))
	}
	if err != nil {
		return fmt.Errorf("check that the access key in the environment is of "+store+": %w\nTo use AWS_ENDPOINT_URL "+
			"without this check, do not name that store", err)
	}
	return nil
}

// NewOperatorS3Client is like NewS3Client, but always sends its requests through the admin API.
func (a *App) NewOperatorS3Client(bucket, owner string) (*s3client.Bucket, error) {
	server, err := a.NewAdminClient()
	if err != nil {
		return nil, err
	}
	var s statusapi.Status // the request also fails early if no server is running
	if err := admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{Brief: true}, &s); err != nil {
		return nil, err
	}
	if owner == "" && s.Dev && server.DataDir != "" {
		dev, err := daemon.LoadDevCredentials(server.DataDir)
		if err != nil {
			return nil, err
		}
		owner = dev.KeyID
	}

	// Unlike the admin client's own, this HTTP client has no timeout and does not decompress objects.
	client := outbound.NewHTTPClient()
	if socket, ok := server.HTTP.Transport.(*http.Transport); ok {
		t := client.Transport.(*http.Transport)
		t.DialContext, t.Proxy = socket.DialContext, nil
	}
	server.HTTP = client
	return &s3client.Bucket{
		Env:      sched.New(rt.NodeID{}, sched.Options{}),
		HTTP:     operatorTransport{server, owner},
		Name:     bucket,
		Endpoint: "http://granary",
		Region:   s.S3.Region,
	}, nil
}

// operatorTransport sends unsigned S3 requests through the admin API.
type operatorTransport struct {
	server *Client
	owner  string
}

// Do implements outbound.Client. It converts an error response of the admin API itself to the form of S3.
func (t operatorTransport) Do(r *http.Request) (*http.Response, error) {
	query := url.Values{"request": {r.URL.RequestURI()}}
	if t.owner != "" {
		query.Set("owner", t.owner)
	}
	r = r.Clone(r.Context())
	r.URL = &url.URL{Path: accessapi.OperatorS3Path, RawQuery: query.Encode()}
	resp, err := t.server.Send(r)
	if err != nil || resp.StatusCode < 400 || resp.Header.Get("Content-Type") != route.MediaJSON {
		return resp, err
	}
	defer resp.Body.Close()
	var e route.Error // stays empty for a HEAD request
	json.NewDecoder(io.LimitReader(resp.Body, route.BodyMax)).Decode(&e)
	document, err := xml.Marshal(s3client.Error{Code: e.Code, Message: e.Message})
	resp.Body = io.NopCloser(bytes.NewReader(document))
	return resp, err
}
