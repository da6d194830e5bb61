package daemon

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"

	coremail "granary/core/mail"
	"granary/core/rt"
	"granary/core/service/nodeinfo"
	"granary/prod/internal/config"
	"granary/prod/internal/mail"
	"granary/prod/internal/network/inbound"
	"granary/prod/textfile"
)

// listenMail opens the mail listeners. They do not support the PROXY protocol: a mail server speaks first, so
// it cannot wait for an optional header.
func (l *listeners) listenMail(c config.Config) (err error) {
	l.mail = map[string]net.Listener{}
	for _, setting := range c.Mail.Listeners() {
		var raw net.Listener
		switch {
		case *setting.Addr == "":
			continue
		case setting.IsUnixSocket():
			raw, err = listenLMTP(*setting.Addr)
		default:
			raw, err = bindTCP(strings.ToUpper(setting.Protocol), setting.ConfigKey(), *setting.Addr)
		}
		if err != nil {
			return err
		}
		l.mail[setting.Protocol] = &inbound.Listener{
			Listener: raw,
			Limiter:  l.newConnLimiter(setting.Protocol, c.S3.MaxConnections),
		}
	}
	return nil
}

// listenLMTP listens at a Unix socket, replacing a stale one. The permissions of the socket's directory
// control who may deliver.
func listenLMTP(path string) (net.Listener, error) {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSocket {
		if c, err := net.Dial("unix", path); err == nil {
			c.Close()
		} else if errors.Is(err, syscall.ECONNREFUSED) {
			os.Remove(path)
		}
	}
	l, err := net.Listen("unix", path)
	if err == nil {
		if err = os.Chmod(path, 0o666); err != nil {
			l.Close()
		}
	}
	if err != nil {
		return nil, fmt.Errorf("mail.lmtp_listen: %w", err)
	}
	return l, nil
}

// mailService holds a node's mail gateway and server. It implements subject.MailGateway even if the node has no
// mail listeners.
type mailService struct {
	*mail.Gateway
	config mail.Config
	server *mail.Server // nil if there are no mail listeners

	isRestoring func() bool

	// The demo user of a --dev store is created when mail is first used, because that is slow and takes 64
	// MiB of memory.
	demoLock     *rt.Mutex
	demoPassword string // empty once the user exists, and outside a --dev store
}

// openMail configures the mail service without sending any request.
func (d *Daemon) openMail() (err error) {
	c, env := d.opts.Config.Mail, d.node.Env()
	g := &mail.Gateway{
		Env:    env,
		Keys:   d.node.Identities(),
		Locks:  d.node.Buckets().Cluster(),
		Ready:  d.node.Ready,
		Region: d.opts.Config.S3.RegionName(),
	}
	g.S3, g.K2V = d.node.InternalEndpoints()
	m := &mailService{
		Gateway:  g,
		demoLock: rt.NewMutex(env),
		config: mail.Config{
			Env:     env,
			Host:    d.mailHost(),
			Version: d.opts.Version,
			Audit:   d.recordAudit,
		},
	}
	m.isRestoring = func() bool { return d.node.Cluster().Origin().IsRestoring() }
	d.mail = m
	if d.opts.Dev {
		m.config.Prepare = m.addDemoUser
	}
	if m.config.TLS, err = d.mailTLS(); err != nil {
		return err
	}
	if m.config.LMTPFrom, err = c.ParseLMTPNetworks(); err != nil {
		return err
	}
	m.config.Relay, err = loadRelay(c)
	return err
}

func (d *Daemon) mailHost() string {
	machine, _ := os.Hostname()
	return cmp.Or(d.opts.Config.Mail.Host, machine, "localhost")
}

// mailTLS returns the TLS configuration for mail, or nil if there is no certificate. Clients always get the
// certificate for mail.host, because some send no server name.
func (d *Daemon) mailTLS() (*tls.Config, error) {
	c := d.opts.Config.Mail
	conf, err := d.listeners.tlsConfig("mail", c.TLSCert, c.TLSKey, nil)
	if conf == nil {
		return nil, err
	}
	get := conf.GetCertificate
	conf.NextProtos = nil
	conf.GetCertificate = func(h *tls.ClientHelloInfo) (*tls.Certificate, error) {
		h.ServerName = c.Host
		return get(h)
	}
	return conf, nil
}

// loadRelay returns the SMTP relay with its password, or nil if none is configured.
func loadRelay(c config.Mail) (*mail.Relay, error) {
	u, err := c.RelayURL()
	if u == nil {
		return nil, err
	}
	if c.RelayPasswordFile == "" {
		return &mail.Relay{URL: u}, nil
	}
	password, err := textfile.ReadLenient(c.RelayPasswordFile, textfile.SecretMax)
	if err != nil {
		return nil, fmt.Errorf("mail.relay_password_file: %w", err)
	}
	return &mail.Relay{URL: u, Password: strings.TrimRight(string(password), "\r\n")}, nil
}

// serveMail starts the mail server, if it has listeners.
func (d *Daemon) serveMail() {
	if len(d.listeners.mail) == 0 {
		return
	}
	if d.opts.Dev {
		d.mail.demoPassword = d.dev.MailPassword()
	}
	c, env := d.opts.Config.Mail, d.mail.Env
	forClients := *d.mail.Gateway
	forClients.Ready = d.node.ReadyForClients
	store := mail.NewStoreConfig(env, &forClients)
	store.MessageMax, store.KeepDeleted = int64(c.MaxMessageSize), c.KeepDeleted
	store.ConfirmedDate = d.node.Clock().Confirmed
	store.CheckResumed = d.node.Pause().Check
	d.mail.config.Store = coremail.New(env, store)
	d.mail.server = mail.New(d.mail.config)
	for protocol, l := range d.listeners.mail {
		d.mail.server.Serve(protocol, l)
	}
}

// Prepare implements subject.MailGateway. It creates the mail server's access key and, in a --dev store, the
// demo user, unless they exist.
func (m *mailService) Prepare(ctx context.Context) error {
	if m.isRestoring() { // a new key would conflict with the one in the backup
		return nil
	}
	if err := m.addDemoUser(ctx); err != nil {
		return err
	}
	return m.EnsureAccessKey(ctx)
}

// addDemoUser creates the mail user of a --dev store on the first call.
func (m *mailService) addDemoUser(ctx context.Context) error {
	if err := m.demoLock.Lock(ctx); err != nil {
		return err
	}
	defer m.demoLock.Unlock()
	if m.demoPassword == "" {
		return nil
	}
	if err := m.EnsureAccessKey(ctx); err != nil {
		return err
	}
	_, err := m.config.Store.AddUser(ctx, DevMailAddress, m.demoPassword, 0)
	if err != nil && !errors.Is(err, coremail.ErrExists) {
		return fmt.Errorf("add the mail user of a --dev store: %w", err)
	}
	m.demoPassword = ""
	return nil
}

func (m *mailService) stop(ctx context.Context) error {
	if m.server == nil {
		return nil
	}
	return m.server.Stop(ctx)
}

// MailSettings returns the addresses and settings of the mail server.
func (d *Daemon) MailSettings() nodeinfo.MailConfig {
	c := d.opts.Config.Mail
	m := nodeinfo.MailConfig{
		Host:               d.mailHost(),
		Listen:             map[string]string{},
		MessageMax:         int64(c.MaxMessageSize),
		KeepDeletedSeconds: int64(c.KeepDeleted.Seconds()),
	}
	for protocol, l := range d.listeners.mail {
		m.Listen[protocol] = l.Addr().String()
	}
	return m
}
