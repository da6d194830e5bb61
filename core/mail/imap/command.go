package imap

import "strings"

// action carries out a command. It writes untagged responses; its error is the tagged one.
type action func(s *session) error

// state is a set of the states of a session (RFC 9051 §3).
type state uint8

const (
	anonymous state = 1 << iota
	authenticated
	selected

	loggedIn = authenticated | selected
	always   = anonymous | loggedIn
)

// traits are properties of a command.
type traits uint8

const (
	byUID    traits = 1 << iota // it has a form with UID before it
	numbered                    // without UID, no EXPUNGE may be sent while it runs (RFC 9051 §7.5.1)
	writes                      // it changes the selected mailbox
	messages                    // its literals are messages
	selects                     // after its NO no mailbox is selected
)

// verb describes a command.
type verb struct {
	states state
	traits traits
	// parse reads the arguments. It changes nothing but the parser.
	parse func(p *parser) action
}

var verbs = map[string]verb{
	"CAPABILITY":   {always, 0, plain((*session).capability)},
	"ID":           {always, 0, parseID},
	"LOGOUT":       {always, 0, plain(func(*session) error { return errLogout })},
	"NOOP":         {always, 0, plain((*session).sync)},
	"AUTHENTICATE": {anonymous, 0, parseAuthenticate},
	"LOGIN":        {anonymous, 0, parseLogin},
	"STARTTLS":     {anonymous, 0, plain((*session).startTLS)},

	"APPEND":       {loggedIn, messages, parseAppend},
	"COMPRESS":     {loggedIn, 0, parseCompress},
	"CREATE":       {loggedIn, 0, parseCreate},
	"DELETE":       {loggedIn, 0, parseDelete},
	"ENABLE":       {loggedIn, 0, parseEnable},
	"EXAMINE":      {loggedIn, selects, parseSelect(true)},
	"GETQUOTA":     {loggedIn, 0, parseGetQuota},
	"GETQUOTAROOT": {loggedIn, 0, parseGetQuotaRoot},
	"IDLE":         {loggedIn, 0, plain((*session).idle)},
	"LIST":         {loggedIn, 0, parseList},
	"LSUB":         {loggedIn, 0, parseLsub},
	"NAMESPACE":    {loggedIn, 0, plain((*session).namespace)},
	"RENAME":       {loggedIn, 0, parseRename},
	"SELECT":       {loggedIn, selects, parseSelect(false)},
	"SETQUOTA":     {loggedIn, 0, parseSetQuota},
	"STATUS":       {loggedIn, 0, parseStatus},
	"SUBSCRIBE":    {loggedIn, 0, parseSubscribe(true)},
	"UNSUBSCRIBE":  {loggedIn, 0, parseSubscribe(false)},

	"CHECK":      {selected, 0, plain((*session).sync)},
	"CLOSE":      {selected, 0, plain((*session).closeMailbox)},
	"COPY":       {selected, byUID, parseCopy(false)},
	"EXPUNGE":    {selected, byUID, parseExpunge},
	"FETCH":      {selected, byUID | numbered, parseFetch},
	"MOVE":       {selected, byUID | writes, parseCopy(true)},
	"REPLACE":    {selected, byUID | writes | messages, parseReplace},
	"SEARCH":     {selected, byUID | numbered, parseSearch},
	"STORE":      {selected, byUID | numbered | writes, parseStore},
	"UIDBATCHES": {selected, 0, parseBatches},
	"UNSELECT":   {selected, 0, plain(func(s *session) error { s.unselect(); return nil })},
}

// plain is the parser of a command without arguments.
func plain(a action) func(*parser) action { return func(*parser) action { return a } }

// command is a command that was parsed, and what its tagged response will say.
type command struct {
	verb
	tag  string // * if it has none
	name string // without UID
	uid  bool
	run  action
	// wrong is not nil if the command must not run. It is the response then.
	wrong *status
	// keepNumbers says that sequence numbers must not change while the command runs.
	keepNumbers bool
	// code is the response code of its OK.
	code string
	// then is called after the OK was sent; may be nil. Its error ends the session.
	then func() error
}

// head reads the tag and the name of a command.
func (p *parser) head() *command {
	c := &command{tag: p.tag()}
	if p.err != nil || len(p.rest) > 0 && !p.at(" ") {
		c.tag = "*"
	}
	c.uid = p.space().accept("UID ")
	c.name = p.word()
	c.verb, p.uid = verbs[c.name], c.uid
	if c.parse == nil || c.uid && c.traits&byUID == 0 {
		p.unknown("command", c.name)
	}
	c.keepNumbers = p.err != nil || c.traits&numbered != 0 && !c.uid
	return c
}

// hasMessages reports whether the literals of a request are messages.
func (r *request) hasMessages() bool { return (&parser{rest: r.text}).head().traits&messages != 0 }

// parse returns the command of a request.
func parse(r *request, in state, enabled extensions) *command {
	p := &parser{rest: r.text, literals: r.literals, enabled: enabled}
	c := p.head()
	switch {
	case p.err != nil:
	case c.states&in != 0 && r.refused != nil:
		p.refuse(r.refused)
	case c.states&in != 0:
		if c.run = c.parse(p); strings.TrimLeft(string(p.rest), " ") != "" {
			p.expected("the end of the command")
		}
	case in == anonymous:
		p.refuse(bad("Log in first."))
	case c.states == anonymous:
		p.refuse(bad("Already logged in."))
	default:
		p.refuse(bad("No mailbox is selected."))
	}
	c.wrong = p.err
	return c
}
