package mail

import (
	"crypto/sha256"
	"encoding/xml"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"text/template"

	"granary/prod/internal/config"
)

// Endpoint is the host, port and transport security with which a mail client connects to a listener.
type Endpoint struct {
	Host     string `json:"host"`
	Port     string `json:"port"`
	Security string `json:"security"` // tls, starttls or none
}

// PickEndpoints returns the endpoints that clients should use, given the server's host name and its listen
// addresses by protocol. It prefers implicit TLS. A result is nil if there is no such listener.
func PickEndpoints(name string, listen map[string]string) (imap, smtp *Endpoint) {
	pick := func(tlsProtocol, starttlsProtocol string) *Endpoint {
		if _, port, err := net.SplitHostPort(listen[tlsProtocol]); err == nil {
			return &Endpoint{name, port, "tls"}
		}
		switch host, port, err := net.SplitHostPort(listen[starttlsProtocol]); {
		case err != nil:
			return nil
		case config.IsLoopback(listen[starttlsProtocol]):
			return &Endpoint{host, port, "none"}
		default:
			return &Endpoint{name, port, "starttls"}
		}
	}
	return pick(config.IMAPS, config.IMAP), pick(config.Submissions, config.Submission)
}

// clientSettings holds the values of a configuration document. The documents are the same for addresses that
// exist and for those that do not, and need no login.
type clientSettings struct {
	Address    string
	IMAP, SMTP *Endpoint
}

// Domain returns the domain of the address.
func (c clientSettings) Domain() string { return c.Address[strings.LastIndexByte(c.Address, '@')+1:] }

// UUID returns a stable identifier for a part of an Apple profile, so that installing it again replaces it.
func (c clientSettings) UUID(part string) string {
	h := sha256.Sum256([]byte(part + " " + c.Address))
	return fmt.Sprintf("%X-%X-8%03X-8%03X-%X", h[:4], h[4:6], h[6], h[7], h[8:14])
}

// configDocuments holds Mozilla's autoconfig format, Microsoft's autodiscover response (MS-OXDSCLI), and an
// Apple configuration profile.
var configDocuments = template.Must(template.New("").Parse(`
{{- define "mozilla-server"}}
      <hostname>{{html .Host}}</hostname>
      <port>{{.Port}}</port>
      <socketType>
        {{- if eq .Security "tls"}}SSL{{else if eq .Security "starttls"}}STARTTLS{{else}}plain{{end -}}
      </socketType>
      <authentication>password-cleartext</authentication>
      <username>%EMAILADDRESS%</username>
{{- end}}

{{- define "mozilla"}}<clientConfig version="1.1">
  <emailProvider id="{{html .Domain}}">
    <domain>{{html .Domain}}</domain>
    <displayName>{{html .Domain}}</displayName>
    <displayShortName>{{html .Domain}}</displayShortName>
    <incomingServer type="imap">{{template "mozilla-server" .IMAP}}
    </incomingServer>
    {{- with .SMTP}}
    <outgoingServer type="smtp">{{template "mozilla-server" .}}
    </outgoingServer>
    {{- end}}
  </emailProvider>
</clientConfig>
{{end}}

{{- define "outlook-server"}}
        <Server>{{html .Host}}</Server>
        <Port>{{.Port}}</Port>
        <DomainRequired>off</DomainRequired>
        <SPA>off</SPA>
        <SSL>{{if eq .Security "none"}}off{{else}}on{{end}}</SSL>
        <Encryption>
          {{- if eq .Security "tls"}}SSL{{else if eq .Security "starttls"}}TLS{{else}}None{{end -}}
        </Encryption>
        <AuthRequired>on</AuthRequired>
{{- end}}

{{- define "outlook"}}<Autodiscover xmlns="http://schemas.microsoft.com/exchange/autodiscover/responseschema/2006">
  <Response xmlns="http://schemas.microsoft.com/exchange/autodiscover/outlook/responseschema/2006a">
    <Account>
      <AccountType>email</AccountType>
      <Action>settings</Action>
      <Protocol>
        <Type>IMAP</Type>{{template "outlook-server" .IMAP}}
        <LoginName>{{html .Address}}</LoginName>
      </Protocol>
      {{- with .SMTP}}
      <Protocol>
        <Type>SMTP</Type>{{template "outlook-server" .}}
        <LoginName>{{html $.Address}}</LoginName>
      </Protocol>
      {{- end}}
    </Account>
  </Response>
</Autodiscover>
{{end}}

{{- define "apple" -}}
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<plist version="1.0"><dict>
  <key>PayloadType</key><string>Configuration</string>
  <key>PayloadVersion</key><integer>1</integer>
  <key>PayloadIdentifier</key><string>granary.mail.{{.UUID "profile"}}</string>
  <key>PayloadUUID</key><string>{{.UUID "profile"}}</string>
  <key>PayloadDisplayName</key><string>{{html .Address}}</string>
  <key>PayloadContent</key><array><dict>
    <key>PayloadType</key><string>com.apple.mail.managed</string>
    <key>PayloadVersion</key><integer>1</integer>
    <key>PayloadIdentifier</key><string>granary.mail.{{.UUID "account"}}</string>
    <key>PayloadUUID</key><string>{{.UUID "account"}}</string>
    <key>EmailAccountType</key><string>EmailTypeIMAP</string>
    <key>EmailAccountDescription</key><string>{{html .Address}}</string>
    <key>EmailAddress</key><string>{{html .Address}}</string>
    <key>IncomingMailServerHostName</key><string>{{html .IMAP.Host}}</string>
    <key>IncomingMailServerPortNumber</key><integer>{{.IMAP.Port}}</integer>
    <key>IncomingMailServerUseSSL</key><{{ne .IMAP.Security "none"}}/>
    <key>IncomingMailServerAuthentication</key><string>EmailAuthPassword</string>
    <key>IncomingMailServerUsername</key><string>{{html .Address}}</string>
    {{- with .SMTP}}
    <key>OutgoingMailServerHostName</key><string>{{html .Host}}</string>
    <key>OutgoingMailServerPortNumber</key><integer>{{.Port}}</integer>
    <key>OutgoingMailServerUseSSL</key><{{ne .Security "none"}}/>
    <key>OutgoingMailServerAuthentication</key><string>EmailAuthPassword</string>
    <key>OutgoingMailServerUsername</key><string>{{html $.Address}}</string>
    <key>OutgoingPasswordSameAsIncomingPassword</key><true/>
    {{- end}}
  </dict></array>
</dict></plist>
{{end}}`))

// serveAutoconfig answers a request for a configuration document, and reports whether it was one.
func (h *webHandler) serveAutoconfig(w http.ResponseWriter, r *http.Request) bool {
	name := ""
	kind := "application/xml"
	address := r.URL.Query().Get("emailaddress")
	switch strings.ToLower(r.URL.Path) { // Outlook varies the case
	case "/mail/config-v1.1.xml", "/.well-known/autoconfig/mail/config-v1.1.xml":
		name = "mozilla"
		if address == "" { // Thunderbird omits the address without TLS
			host, _, _ := strings.Cut(r.Host, ":")
			address = "@" + strings.TrimPrefix(host, "autoconfig.")
		}
	case "/autodiscover/autodiscover.xml":
		var request struct {
			Address string `xml:"Request>EMailAddress"`
		}
		xml.NewDecoder(r.Body).Decode(&request) // a malformed request has no address
		name, address = "outlook", strings.TrimSpace(request.Address)
	case "/mail.mobileconfig":
		name, kind = "apple", "application/x-apple-aspen-config"
	default:
		return false
	}

	switch {
	case h.IMAP == nil:
		http.Error(w, "This server does not offer IMAP.", http.StatusNotFound)
	case !strings.Contains(address, "@") || checkAddress(address) != nil:
		http.Error(w, "The request must contain an email address.", http.StatusBadRequest)
	default:
		w.Header().Set("Content-Type", kind+"; charset=utf-8")
		io.WriteString(w, xml.Header)
		configDocuments.ExecuteTemplate(w, name, clientSettings{address, h.IMAP, h.SMTP})
	}
	return true
}
