package imap

import "strings"

// commandFunc executes a parsed command. It writes the untagged responses, and its error determines the tagged
// response.
type commandFunc func(s *session) error

// stateSet is a bit set of IMAP connection states (RFC 9051 §3).
type stateSet uint8

const (
	notAuthenticated stateSet = 1 << iota
	authenticated
	selected

	loggedIn = authenticated | selected
	anyState = notAuthenticated | loggedIn
)

// commandFlags is a bit set of the properties of an IMAP command.
type commandFlags uint8

const (
	hasUIDForm      commandFlags = 1 << iota // may be prefixed with UID
	freezesSeqNums                           // without UID, it forbids EXPUNGE responses (RFC 9051 §7.5.1)
	writesMailbox                            // modifies the selected mailbox
	carriesMessages                          // its literals are message contents
	selectsMailbox                           // deselects the current mailbox, even if it fails with NO
)

// commandSpec defines an IMAP command: the states in which it is valid, its properties and its parser.
type commandSpec struct {
	states stateSet
	flags  commandFlags
	// parse parses the command's arguments. It has no side effects outside the parser.
	parse func(p *parser) commandFunc
}

var commandSpecs = map[string]commandSpec{
	"CAPABILITY":   {anyState, 0, noArguments((*session).runCapability)},
	"ID":           {anyState, 0, parseID},
	"LOGOUT":       {anyState, 0, noArguments(func(*session) error { return errLogout })},
	"NOOP":         {anyState, 0, noArguments((*session).syncMailbox)},
	"AUTHENTICATE": {notAuthenticated, 0, parseAuthenticate},
	"LOGIN":        {notAuthenticated, 0, parseLogin},
	"STARTTLS":     {notAuthenticated, 0, noArguments((*session).startTLS)},

	"APPEND":       {loggedIn, carriesMessages, parseAppend},
	"COMPRESS":     {loggedIn, 0, parseCompress},
	"CREATE":       {loggedIn, 0, parseCreate},
	"DELETE":       {loggedIn, 0, parseDelete},
	"ENABLE":       {loggedIn, 0, parseEnable},
	"EXAMINE":      {loggedIn, selectsMailbox, parseSelect(true)},
	"GETQUOTA":     {loggedIn, 0, parseGetQuota},
	"GETQUOTAROOT": {loggedIn, 0, parseGetQuotaRoot},
	"IDLE":         {loggedIn, 0, noArguments((*session).runIdle)},
	"LIST":         {loggedIn, 0, parseList},
	"LSUB":         {loggedIn, 0, parseLsub},
	"NAMESPACE":    {loggedIn, 0, noArguments((*session).runNamespace)},
	"RENAME":       {loggedIn, 0, parseRename},
	"SELECT":       {loggedIn, selectsMailbox, parseSelect(false)},
	"SETQUOTA":     {loggedIn, 0, parseSetQuota},
	"STATUS":       {loggedIn, 0, parseStatus},
	"SUBSCRIBE":    {loggedIn, 0, parseSubscribe(true)},
	"UNSUBSCRIBE":  {loggedIn, 0, parseSubscribe(false)},

	"CHECK":      {selected, 0, noArguments((*session).syncMailbox)},
	"CLOSE":      {selected, 0, noArguments((*session).expungeAndClose)},
	"COPY":       {selected, hasUIDForm, parseCopy(false)},
	"EXPUNGE":    {selected, hasUIDForm, parseExpunge},
	"FETCH":      {selected, hasUIDForm | freezesSeqNums, parseFetch},
	"MOVE":       {selected, hasUIDForm | writesMailbox, parseCopy(true)},
	"REPLACE":    {selected, hasUIDForm | writesMailbox | carriesMessages, parseReplace},
	"SEARCH":     {selected, hasUIDForm | freezesSeqNums, parseSearch},
	"SORT":       {selected, hasUIDForm | freezesSeqNums, parseSort},
	"THREAD":     {selected, hasUIDForm | freezesSeqNums, parseThread},
	"STORE":      {selected, hasUIDForm | freezesSeqNums | writesMailbox, parseStore},
	"UIDBATCHES": {selected, 0, parseUIDBatches},
	"UNSELECT":   {selected, 0, noArguments(func(s *session) error { s.unselectMailbox(); return nil })},
}

// noArguments returns the parser for a command that takes no arguments.
func noArguments(a commandFunc) func(*parser) commandFunc {
	return func(*parser) commandFunc { return a }
}

// command is a parsed IMAP command, together with the data for its tagged response.
type command struct {
	commandSpec
	tag  string // "*" if the tag is missing or malformed
	name string // without the UID prefix
	uid  bool
	run  commandFunc
	// rejection, if not nil, is sent as the tagged response instead of running the command.
	rejection *statusResponse
	// freezeSeqNums is true if message sequence numbers must not change while the command runs.
	freezeSeqNums bool
	// code is the response code for the tagged OK.
	code string
	// afterResponse, if not nil, is called after the tagged OK has been sent. An error ends the session.
	afterResponse func() error
}

// readCommandName parses the tag, the optional UID prefix and the name of a command.
func (p *parser) readCommandName() *command {
	c := &command{tag: p.readTag()}
	if p.err != nil || (len(p.rest) > 0 && !p.hasPrefix(" ")) {
		c.tag = "*"
	}
	c.uid = p.expectSpace().accept("UID ")
	c.name = p.readWord()
	c.commandSpec, p.uid = commandSpecs[c.name], c.uid
	if c.parse == nil || (c.uid && c.flags&hasUIDForm == 0) {
		p.failUnknown("command", c.name)
	}
	c.freezeSeqNums = p.err != nil || (c.flags&freezesSeqNums != 0 && !c.uid)
	return c
}

// hasMessageLiterals reports whether the request is a command whose literals are message contents, such as APPEND.
func (r *rawCommand) hasMessageLiterals() bool {
	return (&parser{rest: r.text}).readCommandName().flags&carriesMessages != 0
}

// parseCommand parses a request in the given connection state. A syntax or state error is recorded in the
// command's rejection field.
func parseCommand(r *rawCommand, in stateSet, enabled extensionSet) *command {
	p := &parser{rest: r.text, literals: r.literals, enabled: enabled}
	c := p.readCommandName()
	switch {
	case p.err != nil:
	case c.states&in != 0 && r.rejection != nil:
		p.fail(r.rejection)
	case c.states&in != 0:
		c.run = c.parse(p)
		if strings.TrimLeft(string(p.rest), " ") != "" {
			p.failExpected("the end of the command")
		}
	case in == notAuthenticated:
		p.fail(statusBad("Log in first."))
	case c.states == notAuthenticated:
		p.fail(statusBad("Already logged in."))
	default:
		p.fail(statusBad("No mailbox is selected."))
	}
	c.rejection = p.err
	return c
}
