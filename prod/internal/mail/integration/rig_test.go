package integration

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/textproto"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"

	"granary/core/api/k2v/client"
	"granary/core/lib/limit"
	coremail "granary/core/mail"
	"granary/core/rt"
	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
	"granary/core/store/identity"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon"
	"granary/prod/internal/mail"
	"granary/prod/internal/network/inbound"
	"granary/prod/internal/system/sched"
	"granary/sim/paniclog"
	"granary/sim/testtier"
)

// waitMax bounds every wait of these tests. A sound run never reaches it.
const waitMax = 30 * time.Second

// The users of a rig, and their password.
const (
	alice, bob = "alice@example.org", "bob@example.org"
	password   = "right"
)

// messageMax is that of a rig's store.
const messageMax = 256 << 10

// fastVault is the real vault without the time that passwords take.
type fastVault struct {
	*mail.Vault
	observe func(context.Context) // is called for each password; may be nil
}

func (v fastVault) DeriveKey(ctx context.Context, password string, salt []byte) ([]byte, error) {
	if v.observe != nil {
		v.observe(ctx)
	}
	sum := sha256.Sum256(append([]byte(password), salt...))
	return sum[:], nil
}

// rig is a Server over a real node, with two users.
type rig struct {
	*testing.T
	store  *coremail.Store
	server *mail.Server
	trust  *tls.Config // of clients
	down   atomic.Bool // no request reaches the node

	stretchedFor atomic.Value // the limit.Client of the latest password check
}

func (r *rig) noteClient(ctx context.Context) { r.stretchedFor.Store(limit.ClientFrom(ctx)) }

// importMailKey creates the access key of mail, with a known secret.
func importMailKey(t *testing.T, d *daemon.Daemon) daemon.DevCredentials {
	key := daemon.DevCredentials{KeyID: coremail.AccessKeyID, Secret: "secret-of-the-mail-key"}
	must(d.NodeForTest().Identities().PutKey(t.Context(),
		identity.Key{ID: coremail.AccessKeyID, Secret: key.Secret, CreateBuckets: true}))
	return key
}

func newRig(t *testing.T, change func(*mail.Config)) *rig {
	t.Helper()
	testtier.SkipSlow(t, "TestLMTP", "TestSubmissionRequiresOwnAddress")
	c := config.Default()
	c.Data.Dir = t.TempDir()
	c.S3.Listen = "127.0.0.1:0"
	c.K2V.Listen = "127.0.0.1:0"
	c.Data.Fsync, c.Metadata.Fsync = false, false
	d := must(daemon.Start(t.Context(), daemon.Options{Config: c, Dev: true, Log: paniclog.NewWriter(t.Error)}))
	r := &rig{T: t}
	env := sched.New(rt.NodeID{}, sched.Options{})
	key := importMailKey(t, d)
	r.store = coremail.New(env, coremail.Config{
		MessageMax: messageMax,
		Vault:      fastVault{mail.NewVault(env), r.noteClient},
		S3:         s3client.Bucket{Env: env, HTTP: r, Endpoint: d.S3URL(), Key: key.KeyID, Secret: key.Secret},
		K2V: client.Client{
			HTTP:     r,
			Endpoint: d.K2VURL(),
			Region:   c.S3.RegionName(),
			Key:      auth.KeyID(key.KeyID),
			Secret:   auth.Secret(key.Secret),
			Now:      time.Now,
		},
	})
	must(r.store.AddUser(t.Context(), alice, password, 0))
	must(r.store.AddUser(t.Context(), bob, password, 0))
	certified := httptest.NewTLSServer(nil)
	certified.Close()
	r.trust = &tls.Config{
		ServerName: "127.0.0.1",
		RootCAs:    certified.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs,
	}
	settings := mail.Config{
		Env:   env,
		Store: r.store,
		Host:  "test",
		TLS:   &tls.Config{Certificates: certified.TLS.Certificates},
	}
	if change != nil {
		change(&settings)
	}
	r.server = mail.New(settings)
	t.Cleanup(func() {
		r.server.Stop(context.Background())
		http.DefaultClient.CloseIdleConnections()
		d.StopWithShortTimeout()
	})
	return r
}

// Do implements outbound.Client.
func (r *rig) Do(req *http.Request) (*http.Response, error) {
	if r.down.Load() {
		return nil, errors.Join(errors.New("the node is down"), req.Body.Close())
	}
	return http.DefaultClient.Do(req)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// spoofedListener is a listener whose clients seem to come from another address.
type spoofedListener struct {
	net.Listener
	from net.Addr
}

type disguisedConn struct {
	net.Conn
	from net.Addr
}

func (l spoofedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return disguisedConn{c, l.from}, err
}

func (c disguisedConn) RemoteAddr() net.Addr { return c.from }

// Addresses of clients.
const (
	near = "127.0.0.1"
	far  = "192.0.2.1"
)

// listen serves a protocol to clients of an address, with some places for them.
func (r *rig) listen(protocol, from string, places int) string {
	l := spoofedListener{must(net.Listen("tcp", "127.0.0.1:0")),
		net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(from), 1))}
	r.server.Serve(protocol, &inbound.Listener{
		Listener: l,
		Limiter:  inbound.NewConnLimiter(inbound.LimiterOptions{Max: places}),
	})
	return l.Addr().String()
}

// dial returns a connection to a protocol, from an address.
func (r *rig) dial(protocol, from string) net.Conn { return r.connect(r.listen(protocol, from, 16)) }

func (r *rig) connect(addr string) net.Conn {
	c := must(net.Dial("tcp", addr))
	c.SetDeadline(time.Now().Add(waitMax))
	r.Cleanup(func() { c.Close() })
	return c
}

// imap returns a client that is logged in.
func (r *rig) imap(user string) *imapclient.Client {
	c := imapclient.New(r.dial(config.IMAP, near), nil)
	if err := c.Login(user, password).Wait(); err != nil {
		r.Fatal(err)
	}
	delete(c.Caps(), imap.CapIMAP4rev2) // as OpenImportSource does
	return c
}

// messagesOf returns all messages of a mailbox.
func messagesOf(c *imapclient.Client, mailbox string) []*imapclient.FetchMessageBuffer {
	if must(c.Select(mailbox, nil).Wait()).NumMessages == 0 {
		return nil
	}
	return must(c.Fetch(imap.SeqSet{{Start: 1}}, &imap.FetchOptions{
		Flags:        true,
		InternalDate: true,
		BodySection:  []*imap.FetchItemBodySection{{Peek: true}},
	}).Collect())
}

// inbox returns the texts of the messages that a user has got, without the time of their arrival.
func (r *rig) inbox(user string) (texts []string) {
	for _, m := range messagesOf(r.imap(user), "INBOX") {
		texts = append(texts, date.ReplaceAllString(string(m.BodySection[0].Bytes), " DATE"))
	}
	return texts
}

// lineConn is a connection of a protocol of lines.
type lineConn struct {
	*testing.T
	*textproto.Conn
}

func newLineConn(t *testing.T, c net.Conn) lineConn { return lineConn{t, textproto.NewConn(c)} }

// smtp greets a server of LMTP or SMTP on a connection.
func (r *rig) smtp(c net.Conn, hello string) lineConn {
	r.Helper()
	t := newLineConn(r.T, c)
	t.want(220)
	t.say(hello+" client", 250)
	return t
}

// say sends a line, and expects answers with these codes.
func (c lineConn) say(line string, codes ...int) {
	c.Helper()
	c.PrintfLine("%s", line)
	c.want(codes...)
}

func (c lineConn) want(codes ...int) {
	c.Helper()
	for _, code := range codes {
		if _, _, err := c.ReadResponse(code); err != nil {
			c.Fatalf("want %d: %v", code, err)
		}
	}
}

// send sends a message to recipients that are accepted, and expects answers with these codes.
func (c lineConn) send(from, to, message string, codes ...int) {
	c.Helper()
	c.say("MAIL FROM:<"+from+">", 250)
	for _, one := range strings.Fields(to) {
		c.say("RCPT TO:<"+one+">", 250)
	}
	c.say("DATA", 354)
	c.say(message+".", codes...)
}
