package daemon

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/peopleapi"
	"granary/prod/internal/config"
	"granary/sim/outside"
	"granary/sim/testtier"
)

// guideBlock returns the code block of the HTTPS guide that contains a text.
func guideBlock(t *testing.T, text string) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/how-to/tls.md")
	for _, block := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}
	t.Fatalf("the guide has no block with %q: %v", text, err)
	return ""
}

func writeTempFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// optionsFromGuide returns the options of a node with the guide's configuration, but on free loopback ports.
func optionsFromGuide(t *testing.T, text string) Options {
	t.Helper()
	testtier.SkipSlow(t)
	loaded, err := config.Load(config.Sources{File: writeTempFile(t, guideBlock(t, text))})
	if err != nil {
		t.Fatal(err)
	}
	opts := options(t.TempDir())
	c := &opts.Config
	c.S3 = loaded.S3
	c.Admin = loaded.Admin
	c.ACME = loaded.ACME
	c.S3.Listen = "127.0.0.1:0"
	c.Admin.Listen = "127.0.0.1:0"
	c.Admin.MembersListen = "127.0.0.1:0"
	return opts
}

// clientWithHosts returns a client that connects to the given addresses instead of resolving host names.
func clientWithHosts(t *testing.T, conf *tls.Config, addresses map[string]string) *http.Client {
	transport := &http.Transport{
		TLSClientConfig: conf,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, addresses[addr])
		},
	}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

const memberPassword = "walnut tree"

// followMember invites an operator, who then does at the members' URL what the browser of a member does. It returns a
// client with the session.
func followMember(t *testing.T, d *Daemon, phone *http.Client) bearerClient {
	t.Helper()
	const origin, password = "https://files.example.org", memberPassword
	operator, visitor := bearerClient{overSocket(d), "http://admin", ""}, bearerClient{phone, origin, ""}
	callExpecting(t, 200, operator, admin.CreateIdentity, peopleapi.CreateIdentityRequest{
		ID:             "group/admins",
		IdentityChange: peopleapi.IdentityChange{Scope: new("admin")},
	})
	callExpecting(t, 200, operator, admin.CreateIdentity, peopleapi.CreateIdentityRequest{
		ID:             "user/anna",
		IdentityChange: peopleapi.IdentityChange{AddGroups: []string{"admins"}},
	})
	callExpecting(t, 200, operator, admin.CreatePlace, peopleapi.Place{Owner: "user/anna", Bucket: "anna"})
	link := callExpecting(t, 200, operator, admin.InviteUser.For("user/anna"), peopleapi.InviteUserRequest{}).URL

	page, token, _ := strings.Cut(link, "#invitation?token=")
	if status, text := get(t, phone, page); page != origin+"/" || status != 200 || !strings.Contains(text, "app.js") {
		t.Fatalf("the invitation opens %s: %d %s", page, status, text)
	}
	if resp, _ := fromPage(t, phone, origin, "GET", page); resp.Header.Get("Strict-Transport-Security") == "" {
		t.Errorf("the page has no HSTS: %v", resp.Header)
	}
	if got := callExpecting(t, 200, visitor, admin.GetLoginOptions, nil); got.PasskeyURL != origin || !got.MembersOnly {
		t.Errorf("the sign-in page has the options %+v", got)
	}
	callExpecting(t, 200, visitor, admin.AcceptInvitation,
		peopleapi.AcceptInvitationRequest{Token: token, Password: password})
	session := callExpecting(t, 200, visitor, admin.LoginWithPassword,
		peopleapi.PasswordLoginRequest{Name: "anna", Password: password})
	anna := bearerClient{phone, origin, session.Secret}

	for _, method := range []string{"PUT", "GET"} {
		signed := callExpecting(t, 200, anna, admin.PresignMyURL.For("anna"),
			accessapi.PresignQuery{Op: strings.ToLower(method), Object: "2026/a + b.jpg"})
		resp, text := fromPage(t, phone, origin, method, signed.URL)
		if resp.StatusCode != 200 || resp.Header.Get("Access-Control-Allow-Origin") != origin {
			t.Errorf("%s %s: %d %v %s", method, signed.URL, resp.StatusCode, resp.Header, text)
		}
	}

	if scope := session.Scope + callExpecting(t, 200, anna, admin.GetMyAccount, nil).Scope; scope != "" {
		t.Errorf("the members' listener grants the scope %q", scope)
	}
	callExpecting(t, 404, anna, admin.ListTokens, nil)
	if status, _ := get(t, phone, origin+"/metrics"); status != 404 {
		t.Errorf("/metrics: status %d", status)
	}
	return anna
}

// TestHostNameToMember follows the guide from a host name to a member who signs in over HTTPS.
func TestHostNameToMember(t *testing.T) {
	opts := optionsFromGuide(t, "[acme]")
	authority, c := newACMEServer(t), &opts.Config
	c.ACME.Directory, c.ACME.CAFile = authority.URL+wfe.DirectoryPath, authority.root
	c.Admin.TLSCert, c.Admin.URL = config.ACME, "https://ops.example.org:3903"
	d := start(t, opts)

	// As in the guide, nothing serves HTTP, and the authority reaches only the listener for members.
	members := d.listeners.members
	client := clientWithHosts(t, &tls.Config{RootCAs: authority.check(t, members, members)}, map[string]string{
		"files.example.org:443": members.Addr().String(),
		"other.example.org:443": members.Addr().String(),
		"s3.example.org:3900":   d.listeners.s3.Addr().String(),
		"ops.example.org:3903":  d.AdminAddr(),
	})
	anna := followMember(t, d, client)

	// Only a sign-in at the private listener grants an operator's rights, and only there.
	anna.base = c.Admin.URL
	callExpecting(t, 200, anna, admin.GetMyAccount, nil)
	callExpecting(t, 403, anna, admin.ListTokens, nil)
	session := callExpecting(t, 200, anna, admin.LoginWithPassword,
		peopleapi.PasswordLoginRequest{Name: "anna", Password: memberPassword})
	callExpecting(t, 200, bearerClient{client, c.Admin.URL, session.Secret}, admin.ListTokens, nil)
	atMembers := bearerClient{client, c.Admin.MembersURL, session.Secret}
	if scope := callExpecting(t, 200, atMembers, admin.GetMyAccount, nil).Scope; scope != "" {
		t.Errorf("the members' listener grants the scope %q to a session from the private one", scope)
	}

	if resp, err := client.Get("https://other.example.org/"); err == nil {
		resp.Body.Close()
		t.Error("the node has obtained a certificate for a name that is not configured")
	}
}

// proxyRecipe completes a recipe of the guide.
type proxyRecipe struct {
	program string
	args    string // FILE stands for the configuration
	// configure returns a configuration for HTTPS at host:port that keeps its files in the working directory.
	configure func(t *testing.T, host, port string) string
}

const (
	proxyConfigName = "proxy.toml" // Traefik needs the extension, and the others ignore it
	nginxArgs       = "-p . -e stderr -c FILE"
	// nginxPreamble keeps nginx in one process and in its working directory. It leaves the http block open.
	nginxPreamble = "daemon off; master_process off; pid nginx.pid; events {} http { access_log off; " +
		"client_body_temp_path a; proxy_temp_path b; fastcgi_temp_path c; uwsgi_temp_path d; scgi_temp_path e; "
)

var proxyRecipes = []proxyRecipe{
	{
		program: "caddy",
		args:    "run --adapter caddyfile --config FILE",
		configure: func(t *testing.T, host, port string) string {
			return fmt.Sprintf("{\nadmin off\nlocal_certs\nskip_install_trust\nauto_https disable_redirects\n"+
				"default_bind %s\nhttps_port %s\nservers {\nprotocols h1 h2\n}\n}\n%s", host, port,
				guideBlock(t, "reverse_proxy"))
		},
	},
	{
		program: "nginx",
		args:    nginxArgs,
		configure: func(t *testing.T, host, port string) string {
			cert, key, _ := selfSigned(t)
			text := nginxPreamble + fmt.Sprintf("ssl_certificate %s; ssl_certificate_key %s;", cert, key)
			server := "server { listen %s:%s ssl; server_name %s.example.org; %s }"
			recipe := guideBlock(t, "proxy_pass")
			return text + fmt.Sprintf(server, host, port, "default", "") +
				fmt.Sprintf(server, host, port, "s3", recipe) +
				fmt.Sprintf(server, host, port, "files", strings.ReplaceAll(recipe, ":3900", ":3905")) + "}"
		},
	},
	{
		program: "traefik",
		args:    "--configFile FILE",
		configure: func(t *testing.T, host, port string) string {
			// The file is both the static and the dynamic configuration.
			text := "global.checkNewVersion = false\nproviders.file.filename = '" + proxyConfigName + "'\n" +
				strings.ReplaceAll(guideBlock(t, "entryPoints"), ":443", host+":"+port)
			route := "[http.routers.%s]\nrule = 'Host(`%[1]s.example.org`)'\nservice = '%[1]s'\ntls = {}\n" +
				"[[http.services.%[1]s.loadBalancer.servers]]\nurl = 'http://127.0.0.1:%d'\n"
			return text + fmt.Sprintf(route, "s3", 3900) + fmt.Sprintf(route, "files", 3905)
		},
	},
}

// proxyAddress returns a free address for a proxy in front of a node.
func proxyAddress(t *testing.T, d *Daemon) (host, port string) {
	// The node's own port is certain to be free at another loopback address.
	host = "127.0.0.2"
	_, port, _ = net.SplitHostPort(d.listeners.s3.Addr().String())
	probe, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Skipf("needs a second loopback address: %v", err)
	}
	probe.Close()
	return host, port
}

// runProxy runs a program until the end of the test. FILE in args stands for its configuration. No proxy announces that
// it is ready, so runProxy returns when dial succeeds.
func runProxy(t *testing.T, d *Daemon, program, args, configuration string, dial func(context.Context) error) {
	fields := strings.Fields(args)
	file := filepath.Join(t.TempDir(), proxyConfigName)
	if err := os.WriteFile(file, []byte(configuration), 0o600); err != nil {
		t.Fatal(err)
	}
	fields[slices.Index(fields, "FILE")] = file
	cmd, log := exec.Command(program, fields...), &logBuffer{}
	cmd.Dir = filepath.Dir(file)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.Env = []string{"HOME=" + cmd.Dir}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	running, exited := context.WithCancel(context.Background())
	go func() {
		cmd.Wait()
		exited()
	}()
	t.Cleanup(func() {
		cmd.Process.Kill()
		<-running.Done()
	})

	ctx, cancel := context.WithTimeout(running, waitMax)
	defer cancel()
	for err := dial(ctx); err != nil; err = dial(ctx) {
		if d.env.Sleep(ctx, 10*time.Millisecond) != nil {
			t.Fatalf("%s does not serve: %v\n%s", program, err, log)
		}
	}
}

// start runs the proxy in front of a node, and returns a client that reaches the guide's host names through it.
func (p proxyRecipe) start(t *testing.T, d *Daemon) *http.Client {
	host, port := proxyAddress(t, d)
	upstreams := strings.NewReplacer("127.0.0.1:3900", d.listeners.s3.Addr().String(),
		"127.0.0.1:3905", d.listeners.members.Addr().String())
	addresses := map[string]string{"files.example.org:443": host + ":" + port, "s3.example.org:443": host + ":" + port}
	client := clientWithHosts(t, &tls.Config{InsecureSkipVerify: true}, addresses)
	runProxy(t, d, p.program, p.args, upstreams.Replace(p.configure(t, host, port)), func(context.Context) error {
		defer client.CloseIdleConnections()
		for name := range addresses { // each needs its certificate and its route
			resp, err := client.Head("https://" + name)
			if err != nil {
				return err
			}
			resp.Body.Close()
			if resp.StatusCode == http.StatusNotFound {
				return fmt.Errorf("no route for %s", name)
			}
		}
		return nil
	})
	return client
}

// TestProxyRecipes runs the guide's recipes, with a member and with the S3 requests that proxies tend to alter.
func TestProxyRecipes(t *testing.T) {
	for _, p := range proxyRecipes {
		t.Run(p.program, func(t *testing.T) {
			if _, err := exec.LookPath(p.program); err != nil {
				t.Skipf("%s is not installed", p.program)
			}
			d := start(t, optionsFromGuide(t, "trusted_proxies"))
			client := p.start(t, d)
			key := callExpecting(t, 200, followMember(t, d, client), admin.CreateMyKey,
				peopleapi.CreateMyKeyRequest{Name: "laptop"})
			s3, err := minio.New("s3.example.org", &minio.Options{
				Secure:    true,
				Transport: client.Transport,
				Region:    "us-east-1",
				Creds:     credentials.NewStaticV4(key.ID, key.Secret, ""),
			})
			if err != nil {
				t.Fatal(err)
			}

			const name = "a//b/../c %2F+.txt"
			content := bytes.Repeat([]byte("x"), 2<<20) // above the default limit of nginx
			metadata := map[string]string{"file_name": "1", "store.name": "2", "long": strings.Repeat("v", 2000)}
			if _, err := s3.PutObject(t.Context(), "anna", name, bytes.NewReader(content), int64(len(content)),
				minio.PutObjectOptions{UserMetadata: metadata}); err != nil {
				t.Fatal(err)
			}
			body, info, _, err := minio.Core{Client: s3}.GetObject(t.Context(), "anna", name, minio.GetObjectOptions{})
			if err != nil {
				t.Fatal(err)
			}
			defer body.Close()
			if got, err := io.ReadAll(body); !bytes.Equal(got, content) || len(info.UserMetadata) != len(metadata) {
				t.Errorf("read %d bytes with %d metadata fields: %v", len(got), len(info.UserMetadata), err)
			}
		})
	}
}

// TestPlainHTTPFromOtherMachines checks which setting opens which listener to a client that is not a trusted proxy.
func TestPlainHTTPFromOtherMachines(t *testing.T) {
	for _, allowAdmin := range []bool{false, true} {
		opts := optionsFromGuide(t, "trusted_proxies")
		opts.Config.S3.TrustedProxies = []string{"172.18.0.2"}
		opts.Config.Admin.AllowHTTP, opts.Config.S3.AllowHTTP = allowAdmin, !allowAdmin
		d := start(t, opts)

		// The servers were started in this order.
		members, operators := d.servers[len(d.servers)-3], d.servers[len(d.servers)-1]
		for _, c := range []struct {
			name   string
			server *http.Server
			from   string
			served bool
		}{
			{name: "admin", server: operators, from: "172.18.0.2:9", served: true},
			{name: "admin", server: operators, from: "172.18.0.1:9", served: allowAdmin},
			{name: "members", server: members, from: "172.18.0.2:9", served: true},
			{name: "members", server: members, from: "172.18.0.1:9", served: !allowAdmin},
		} {
			r, rec := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
			r.RemoteAddr = c.from
			if c.server.Handler.ServeHTTP(rec, r); (rec.Code == 200) != c.served {
				t.Errorf("%s from %s, admin.allow_http = %v: status %d", c.name, c.from, allowAdmin, rec.Code)
			}
		}
	}
}

// TestIPv6URLs checks that the console may reach an S3 endpoint at an IPv6 address, and that its URLs work there.
func TestIPv6URLs(t *testing.T) {
	const origin, s3Host = "http://[2001:db8::1]:3903", "[2001:db8::1]:3900"
	opts := options(t.TempDir())
	opts.Config.Admin.Listen = "127.0.0.1:0"
	opts.Config.Admin.URL = origin
	opts.Config.Admin.S3URL = "http://" + s3Host
	d := start(t, opts)
	client := clientWithHosts(t, nil,
		map[string]string{"[2001:db8::1]:3903": d.AdminAddr(), s3Host: d.listeners.s3.Addr().String()})

	page, _ := fromPage(t, client, "", "GET", origin)
	if policy := page.Header.Get("Content-Security-Policy"); !strings.Contains(policy, "'self' http://*:3900;") {
		t.Errorf("the policy is %s", policy)
	}
	signed := callExpecting(t, 200, bearerClient{overSocket(d), "http://admin", ""},
		admin.PresignURL.For(DevBucket), accessapi.PresignQuery{Op: "list", Key: d.DevCredentials().KeyID})
	resp, text := fromPage(t, client, origin, "GET", signed.URL)
	if resp.StatusCode != 200 || resp.Header.Get("Access-Control-Allow-Origin") != origin {
		t.Errorf("%s: %d %v %s", signed.URL, resp.StatusCode, resp.Header, text)
	}
}

// TestProviderReturnsToSameListener checks that single sign-on does not send a member to the private address.
func TestProviderReturnsToSameListener(t *testing.T) {
	d := start(t, optionsFromGuide(t, "trusted_proxies"))
	p := &outside.Provider{Now: time.Now, ClientID: "console"}
	server := httptest.NewUnstartedServer(p)
	p.Issuer = "http://" + server.Listener.Addr().String()
	server.Start()
	t.Cleanup(server.Close)
	added := callExpecting(t, 200, bearerClient{overSocket(d), "http://admin", ""}, admin.SetProvider.For("home"),
		peopleapi.SetProviderRequest{ProviderSettings: peopleapi.ProviderSettings{
			Issuer:   p.Issuer,
			ClientID: p.ClientID,
		}})

	if added.MembersRedirectURL != "https://files.example.org/" {
		t.Errorf("the redirect URI for members is %q", added.MembersRedirectURL)
	}
	for listener, want := range map[net.Listener]string{
		d.listeners.admin:   added.RedirectURL,
		d.listeners.members: added.MembersRedirectURL,
	} {
		got := callExpecting(t, 200, bearerClient{http.DefaultClient, "http://" + listener.Addr().String(), ""},
			admin.StartLogin, peopleapi.StartLoginRequest{Verifier: strings.Repeat("v", 43)})
		if !strings.Contains(got.URL, "redirect_uri="+url.QueryEscape(want)) {
			t.Errorf("%s does not return to %s", got.URL, want)
		}
	}
}
