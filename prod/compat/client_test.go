package compat

import (
	"bytes"
	"cmp"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"
	"github.com/emersion/go-smtp"

	"granary/core/api/admin/statusapi"
	"granary/core/lib/passkey"
	"granary/core/s3/auth"
	"granary/netsim/loopback"
	"granary/prod/internal/cli"
	"granary/sim/securitykey"
)

// Existing fixtures depend on these constants.
const (
	publicSeed  = "granary public test constant"
	mainKeyID   = "GKFIXTURE"
	anonymous   = "-" // in place of an access key ID
	mailAddress = "alice@example.org"
	consoleHost = "files.example.org"
	consoleURL  = "https://" + consoleHost
)

// testTimeout limits every wait. A passing run never reaches it.
const testTimeout = 2 * time.Minute

func deriveKey(purpose string) []byte {
	sum := sha256.Sum256([]byte(publicSeed + "/" + purpose))
	return sum[:]
}

func derivePassword(purpose string) string { return hex.EncodeToString(deriveKey(purpose)) }

// cluster is a client of the nodes whose directories are under root. Requests go to the first node.
type cluster struct {
	manifest
	t     *testing.T
	root  string
	addrs []map[string]string // for each node, the address of each listener
	// version is the program version of the nodes that run in this process.
	version string
}

func newCluster(t *testing.T, m manifest) *cluster {
	root, err := os.MkdirTemp("", "compat") // t.TempDir can be too long for the path of a socket
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(root) })
	c := &cluster{manifest: m, t: t, root: root, version: "test"}
	for range m.Nodes {
		a, err := loopback.Reserve(6)
		check(t, err)
		c.addrs = append(c.addrs, map[string]string{
			"peers":     a[0],
			"s3":        a[1],
			"k2v":       a[2],
			"admin":     a[3],
			"mail_imap": a[4],
			"mail_lmtp": a[5],
		})
	}
	return c
}

func (c *cluster) dataDir(node int) string { return filepath.Join(c.root, c.Nodes[node].Dir) }

func (c *cluster) configFile(node int) string { return c.dataDir(node) + ".toml" }

// environment returns the settings of a node that are not in its configuration file.
func (c *cluster) environment(node int) []string {
	env := []string{"GRANARY_PEERS_ADVERTISE=" + c.Nodes[node].PeerAddr,
		"GRANARY_CONFIG=" + c.configFile(node), "GRANARY_DATA_FSYNC=false", "GRANARY_METADATA_FSYNC=false"}
	for listener, addr := range c.addrs[node] {
		env = append(env, "GRANARY_"+strings.ToUpper(listener)+"_LISTEN="+addr)
	}
	return env
}

// tryCommand runs a granary command for a node, and returns its standard output.
func (c *cluster) tryCommand(node int, command, input string) ([]byte, error) {
	var out, errs bytes.Buffer
	code := cli.Main(c.t.Context(), cli.Invocation{
		Args: strings.Fields(command),
		Env:  c.environment(node),
		In:   strings.NewReader(input + "\n"),
		Out:  &out,
		Err:  &errs,
	})
	if code != 0 {
		return out.Bytes(), fmt.Errorf("granary %s on node %d: exit %d: %s%s", command, node, code, &out, &errs)
	}
	return out.Bytes(), nil
}

func (c *cluster) runCommand(node int, command, input string) []byte {
	c.t.Helper()
	out, err := c.tryCommand(node, command, input)
	check(c.t, err)
	return out
}

// matchOutput runs a command for the first node, and returns the submatches of a pattern in its output.
func (c *cluster) matchOutput(command, pattern string) []string {
	c.t.Helper()
	out := c.runCommand(0, command, "")
	match := regexp.MustCompile(pattern).FindStringSubmatch(string(out))
	if match == nil {
		c.t.Fatalf("granary %s did not print %q: %s", command, pattern, out)
	}
	return match
}

// jsonField returns a string field of a JSON object.
func jsonField(t *testing.T, document []byte, name string) string {
	t.Helper()
	var fields map[string]any
	check(t, json.Unmarshal(document, &fields))
	value, ok := fields[name].(string)
	if !ok {
		t.Fatalf("no field %q in %s", name, document)
	}
	return value
}

// await polls a condition of which the nodes give no notice.
func (c *cluster) await(condition func() error) {
	c.t.Helper()
	c.awaitWithin(testTimeout, condition)
}

func (c *cluster) awaitWithin(timeout time.Duration, condition func() error) {
	c.t.Helper()
	for start, tick := time.Now(), time.Tick(100*time.Millisecond); ; <-tick {
		if err := condition(); err == nil || time.Since(start) > timeout {
			check(c.t, err)
			return
		}
	}
}

// awaitWarning waits until the first node's status has a warning of the given kind.
func (c *cluster) awaitWarning(kind string) {
	c.t.Helper()
	c.await(func() error {
		status, _ := c.tryCommand(0, "status --json", "") // the exit code reflects the warnings
		if !hasWarning(status, kind) {
			return fmt.Errorf("the status lacks the warning %s: %s", kind, status)
		}
		return nil
	})
}

func hasWarning(status []byte, kind string) bool { return bytes.Contains(status, []byte(`"`+kind+`"`)) }

// awaitReady waits until all nodes serve requests in a stable layout.
func (c *cluster) awaitReady() {
	c.t.Helper()
	for node := range c.Nodes {
		c.await(func() error {
			r, err := http.Get("http://" + c.addrs[node]["admin"] + "/readyz")
			if err != nil {
				return err
			}
			r.Body.Close()
			if r.StatusCode != http.StatusOK {
				return fmt.Errorf("node %d is not ready: %s", node, r.Status)
			}
			var s statusapi.Status
			out, _ := c.tryCommand(node, "status --json", "") // the exit code reflects warnings too
			if json.Unmarshal(out, &s) != nil || s.Cluster == nil || s.Cluster.Migration != nil {
				return fmt.Errorf("node %d has no stable layout: %s", node, out)
			}
			return nil
		})
	}
}

type request struct {
	API    string   `json:"api,omitempty"`        // s3 (the default), k2v or admin
	KeyID  string   `json:"access_key,omitempty"` // defaults to mainKeyID
	Region string   `json:"region,omitempty"`     // of the signature; defaults to us-east-1
	Line   string   `json:"request"`              // the method and the target
	Header []string `json:"header,omitempty"`     // each of the form "NAME: VALUE"
	Body   string   `json:"body,omitempty"`
}

type response struct {
	status int
	header http.Header
	body   []byte
}

// httpClient does not reuse connections, because nodes restart.
var httpClient = &http.Client{
	Timeout:   testTimeout,
	Transport: &http.Transport{DisableKeepAlives: true, DisableCompression: true},
}

func (c *cluster) send(q request) response {
	c.t.Helper()
	api, id := cmp.Or(q.API, "s3"), cmp.Or(q.KeyID, mainKeyID)
	method, target, _ := strings.Cut(q.Line, " ")
	r, err := http.NewRequest(method, "http://"+c.addrs[0][api]+target, strings.NewReader(q.Body))
	check(c.t, err)
	for _, h := range q.Header {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	if q.Body != "" {
		r.Header.Set("Content-MD5", base64MD5([]byte(q.Body)))
	}
	if api == "admin" {
		r.Header.Set("Authorization", cmp.Or(r.Header.Get("Authorization"), "Bearer "+c.AdminToken))
	} else if id != anonymous {
		signer := auth.Signer{
			Key:     auth.KeyID(id),
			Secret:  auth.Secret(c.Secrets[id]),
			Region:  cmp.Or(q.Region, "us-east-1"),
			Service: api,
		}
		_, err = signer.Sign(&auth.Request{
			Method:        method,
			Path:          r.URL.EscapedPath(),
			Query:         r.URL.RawQuery,
			Host:          r.Host,
			Header:        r.Header,
			ContentLength: r.ContentLength,
		}, time.Now(), hashOf([]byte(q.Body)))
		check(c.t, err)
	}
	reply, err := httpClient.Do(r)
	check(c.t, err)
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		c.t.Fatalf("%s: %v", q.Line, err)
	}
	return response{reply.StatusCode, reply.Header, body}
}

// sendOK sends a request that must succeed.
func (c *cluster) sendOK(q request) response {
	c.t.Helper()
	r := c.send(q)
	if r.status/100 != 2 {
		c.t.Fatalf("%s: status %d: %s", q.Line, r.status, r.body)
	}
	return r
}

// callAdmin posts in to the admin API with a bearer token, and decodes the response into out. An empty token stands for
// that of the manifest.
func (c *cluster) callAdmin(token, path string, in, out any) {
	c.t.Helper()
	body, err := json.Marshal(in)
	check(c.t, err)
	check(c.t, json.Unmarshal(c.sendOK(request{
		API:    "admin",
		Line:   "POST " + path,
		Body:   string(body),
		Header: bearerHeader(cmp.Or(token, c.AdminToken)),
	}).body, out))
}

func bearerHeader(token string) []string { return []string{"Authorization: Bearer " + token} }

// newAuthenticator returns the device that holds a user's passkey.
func newAuthenticator(user string) *securitykey.Authenticator {
	return securitykey.New(passkey.RelyingParty{ID: consoleHost, Origin: consoleURL}, user, publicSeed)
}

func base64MD5(b []byte) string {
	sum := md5.Sum(b)
	return base64.StdEncoding.EncodeToString(sum[:])
}

func ssecHeader() []string {
	const prefix = "X-Amz-Server-Side-Encryption-Customer-"
	key := deriveKey("SSE-C")
	return []string{prefix + "Algorithm: AES256", prefix + "Key: " + base64.StdEncoding.EncodeToString(key),
		prefix + "Key-MD5: " + base64MD5(key)}
}

// newObjectEntry describes the result of an upload to BUCKET/KEY.
func newObjectEntry(path, content string, header []string) objectEntry {
	bucket, key, _ := strings.Cut(path, "/")
	return objectEntry{
		Bucket:  bucket,
		Key:     key,
		Current: true,
		SSEC:    slices.Contains(header, ssecHeader()[0]),
		Size:    len(content),
		SHA256:  hashOf([]byte(content)),
	}
}

// readRequest returns a GET or HEAD of the object, which names the version only if it is not the current one.
func (o objectEntry) readRequest(method string) request {
	q := request{
		Line:   method + " /" + auth.EscapePath(o.Bucket+"/"+o.Key),
		Header: []string{"X-Amz-Checksum-Mode: ENABLED"},
	}
	if !o.Current {
		q.Line += "?versionId=" + o.VersionID
	}
	if o.SSEC {
		q.Header = append(q.Header, ssecHeader()...)
	}
	return q
}

func (c *cluster) deliverMail(to, subject, text string) {
	conn, err := net.Dial("tcp", c.addrs[0]["mail_lmtp"])
	check(c.t, err)
	defer conn.Close()
	check(c.t, smtp.NewClientLMTP(conn).SendMail("bob@example.net", []string{to},
		strings.NewReader("From: bob@example.net\r\nSubject: "+subject+"\r\n\r\n"+text+"\r\n")))
}

func (c *cluster) loginToMail() *imapclient.Client {
	client, err := imapclient.DialInsecure(c.addrs[0]["mail_imap"], nil)
	check(c.t, err)
	check(c.t, client.Login(mailAddress, derivePassword("mail")).Wait())
	return client
}

// listMail returns one line for each message of each mailbox, sorted.
func (c *cluster) listMail() (lines []string) {
	client := c.loginToMail()
	defer client.Close()
	boxes, err := client.List("", "*", nil).Collect()
	check(c.t, err)
	for _, box := range boxes {
		status, err := client.Select(box.Mailbox, &imap.SelectOptions{ReadOnly: true}).Wait()
		check(c.t, err)
		if status.NumMessages == 0 {
			continue
		}
		messages, err := client.Fetch(imap.SeqSet{{Start: 1}}, &imap.FetchOptions{
			UID:          true,
			Flags:        true,
			Envelope:     true,
			InternalDate: true,
			BodySection:  []*imap.FetchItemBodySection{{Peek: true}},
		}).Collect()
		check(c.t, err)
		for _, m := range messages {
			slices.Sort(m.Flags)
			lines = append(lines, fmt.Sprintf("%s %d/%d %d %s %s %s", box.Mailbox, status.UIDValidity, m.UID,
				m.InternalDate.Unix(), m.Flags, m.Envelope.Subject, hashOf(m.BodySection[0].Bytes)))
		}
	}
	slices.Sort(lines)
	return lines
}
