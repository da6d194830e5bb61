package campaign

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"strings"
	"time"

	"granary/core/api/share"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/sim/check"
	"granary/sim/internal/workload"
	"granary/sim/wire"
)

var errNoSuchFile = errors.New("no such file")

// fileContent returns the content of the workload's file with the given number. Odd files are stored in blocks.
func (c householdClient) fileContent(file int) string {
	return fmt.Sprintf("%s file %d", c.name, file) + strings.Repeat(" ", file%2*object.InlineMax)
}

// readResponse returns the body of a successful response. The error of a copy can follow the status 200.
func readResponse(resp *wire.Response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer resp.Close()
	body, err := io.ReadAll(resp.Body)
	switch {
	case bytes.Contains(body, []byte("<Code>NoSuchKey<")):
		return "", errNoSuchFile
	case resp.Status/100 != 2 || bytes.Contains(body, []byte("<Error>")):
		return "", fmt.Errorf("status %d: %s", resp.Status, body)
	}
	return string(body), err
}

func (c householdClient) pathOf(name string) string {
	return auth.EscapePath("/" + bucketName + "/" + c.name + "/" + name)
}

// send sends a request as the owner of the bucket.
func (c householdClient) send(node int, r wire.Request, timeout time.Duration) (string, error) {
	c.Ops++
	return readResponse(c.w.S3Client(c.key, timeout).Do(node, r))
}

// readFile returns the content of a file in a healed cluster, or "" if there is none.
func (c householdClient) readFile(name string) string {
	content, err := c.send(c.anyNode(), wire.Request{Method: http.MethodGet, Target: c.pathOf(name)}, time.Minute)
	if err != nil && !errors.Is(err, errNoSuchFile) {
		c.report(check.Unreadable, "%s: %v", name, err)
	}
	return content
}

// guestUploads is a workload in which the guests of one share link upload different files with the same name.
type guestUploads struct {
	householdClient
	link    identity.Key
	results []error // indexed by the number of the file
}

func (g *guestUploads) prepare(ctx context.Context) error {
	host := identity.Key{
		ID: identity.UserID("host"),
		Policy: `{"Version":"2012-10-17","Statement":` +
			`{"Effect":"Allow","Action":"s3:PutObject","Resource":"arn:aws:s3:::` + bucketName + `/*"}}`,
	}
	return g.retrySetup(ctx, func() error {
		return g.onStore(ctx, 0, func(ctx context.Context, s *bucket.Store) (err error) {
			if err = ensureIdentity(ctx, s, host); err == nil {
				g.link, err = s.Identities().PutKey(ctx,
					identity.Key{
						Parent:  host.ID,
						Expires: g.w.Env.Wall().Add(12 * time.Hour),
						Share:   &identity.Share{Bucket: bucketName, Prefix: g.name + "/", Upload: true},
					})
			}
			return err
		})
	})
}

func (g *guestUploads) run(ctx context.Context) error {
	const guests = 3
	for photo := 0; g.pause(ctx, 3*time.Second); photo += min(1, g.rand.IntN(4)) { // some names are used again
		first := len(g.results)
		g.results = append(g.results, make([]error, guests)...)
		succeeded := g.race(ctx, guests, func(i, node int) error {
			g.results[first+i] = g.upload(node, fmt.Sprint(photo, ".jpg"), first+i, g.drawTimeout())
			return g.results[first+i]
		})
		g.w.Env.Sometimes("racing guests were all acknowledged", succeeded == guests)
	}
	return nil
}

// upload asks for a signed form and submits it, as the page of a link does.
func (g *guestUploads) upload(node int, name string, file int, timeout time.Duration) error {
	g.Ops++
	env, handler, ok := g.w.ServeS3(node)
	if !ok {
		return fmt.Errorf("node %d is offline", node)
	}
	client := wire.Client{Sched: g.w.Sched, Env: g.w.Env}
	post := func(target, body string, header http.Header) (string, error) {
		return readResponse(client.Do(env, handler, wire.Request{
			Method: http.MethodPost,
			Host:   "sim",
			Target: target,
			Header: header,
			Body:   strings.NewReader(body),
			Length: int64(len(body)),
		}, timeout))
	}

	var signed struct {
		URL    string
		Fields [][2]string
	}
	_, code, _ := strings.Cut(share.URL("", g.link), "#")
	text, err := post(share.Path, `{"op":"upload","path":"`+name+`"}`, http.Header{"Authorization": {"Bearer " + code}})
	if err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(text), &signed); err != nil {
		return err
	}

	// Writing to memory cannot fail. The default boundary is random.
	var body strings.Builder
	form := multipart.NewWriter(&body)
	form.SetBoundary("boundary")
	for _, field := range append(signed.Fields, [2]string{"file", g.fileContent(file)}) {
		form.WriteField(field[0], field[1])
	}
	form.Close()
	_, err = post(signed.URL, body.String(), http.Header{"Content-Type": {form.FormDataContentType()}})
	return err
}

func (g *guestUploads) verify(context.Context) error {
	err := g.upload(g.anyNode(), "0.jpg", len(g.results), time.Minute)
	if g.results = append(g.results, err); err != nil {
		g.report(check.FailedAfterHealing, "upload: %v", err)
	}

	listing, err := workload.NewBucketInspector(g.clientConfig()).Contents()
	if err != nil {
		return err
	}
	namesOf := map[string][]string{}
	for _, v := range listing.Versions {
		if name, ok := strings.CutPrefix(v.Key, g.name+"/"); ok && v.Latest {
			content := g.readFile(name)
			namesOf[content] = append(namesOf[content], name)
		}
	}
	for file, err := range g.results {
		switch names := namesOf[g.fileContent(file)]; {
		case len(names) == 0 && err == nil:
			g.report(check.Lost, "file %d was acknowledged, and is gone", file)
		case len(names) > 1:
			g.report(check.FailedWriteSeen, "file %d is stored as %q", file, names)
		}
	}
	return nil
}
