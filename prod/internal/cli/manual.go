package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/alecthomas/kong"
)

// ManPage returns the granary(1) man page in roff format, generated from the command grammar.
func ManPage() string {
	root := new(commandGrammar).newParser(Invocation{Out: io.Discard, Err: io.Discard}).Model.Node
	var b strings.Builder
	b.WriteString(`.TH GRANARY 1
.SH NAME
granary \- a geo-distributed, S3-compatible object store
.SH SYNOPSIS
.B granary
.I command
.RI [ flags ]
.SH DESCRIPTION
granary runs a storage node and administers the cluster that the nodes form.
Commands locate the node by its data directory: ./granary-data if it exists, otherwise the directory set in
/etc/granary/granary.toml.
.SH GLOBAL FLAGS
`)
	writeManPageFlags(&b, root)

	b.WriteString(".SH COMMANDS\n")
	for _, n := range root.Leaves(true) {
		fmt.Fprintf(&b, ".SS \"%s\"\n%s\n", escapeRoff("granary "+strings.TrimSuffix(n.Summary(), " [flags]")),
			escapeRoff(n.Help))
		writeManPageFlags(&b, n)
		for _, e := range listExamples(n) {
			fmt.Fprintf(&b, ".PP\n%s:\n.br\n.B %s\n", escapeRoff(e.purpose), escapeRoff("granary "+e.args))
		}
	}

	b.WriteString(`.SH FILES
.TP
/etc/granary/granary.toml
Configuration of the system service.
.B granary config example
documents every setting.
.TP
/var/lib/granary
Data directory of the system service.
.SH EXIT STATUS
0: success. 1: the operation was denied or failed. 2: invalid command line or configuration. 3: the node
stopped itself to protect data.
.SH SEE ALSO
/usr/share/doc/granary/docs/README.md
`)
	return b.String()
}

// writeManPageFlags writes the man page entries for a command's arguments and flags.
func writeManPageFlags(b *strings.Builder, n *kong.Node) {
	for _, v := range n.Positional {
		fmt.Fprintf(b, ".TP\n.I %s\n%s\n", escapeRoff(v.Summary()), escapeRoff(v.Help))
	}
	for _, f := range n.Flags {
		if !f.Hidden {
			fmt.Fprintf(b, ".TP\n.B %s\n%s\n", escapeRoff(strings.TrimSpace(f.String())), escapeRoff(f.Help))
		}
	}
}

// escapeRoff escapes text so that troff renders it literally.
func escapeRoff(text string) string {
	text = strings.NewReplacer(`\`, `\e`, "-", `\-`, "\n", " ", `"`, `\(dq`).Replace(text)
	if strings.HasPrefix(text, ".") || strings.HasPrefix(text, "'") {
		text = `\&` + text
	}
	return text
}
