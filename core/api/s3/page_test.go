package s3

import (
	"slices"
	"strings"

	"granary/core/s3/policy"
)

// compatibilityPage renders the tables of operations, headers and parameters as the Markdown page
// docs/s3-compatibility.md.
//
// Determinism: a pure function of the tables.
func compatibilityPage() string {
	var p page
	p.line("# S3 compatibility")
	p.line("")
	p.line("This page is printed from the tables of the server (`core/api/s3`); a test compares them. A")
	p.line("request for an unsupported feature fails, and the error names the feature. An option is never")
	p.line("ignored if it is known to change what is stored, who can see it, or when it is deleted.")
	p.line("[applications.md](applications.md) lists the tested clients, with versions and settings.")
	p.operations()
	p.settings()
	p.missing()
	p.rules("Headers", "header", headerRules, []string{
		"A header that is not in this table is ignored: clients may send telemetry, versions and hints.",
		"Parameters named `x-amz-*` count as headers, because presigned URLs may carry headers that way.",
		"Checksums among them are not compared with the body: SDKs put those of an empty body there.",
	})
	p.rules("Query parameters", "parameter", paramRules, []string{
		"Parameters that select an operation are in the tables above. If there is no operation for the",
		"method and the resource, the request is refused with 405 MethodNotAllowed. Other parameters that",
		"are not in this table are ignored if they have a value. Without a value they name a sub-resource:",
		"a write is then refused with 501 NotImplemented, and a read ignores them.",
	})
	p.rules("Elements of documents", "element", elementRules, []string{
		"All elements of an XML body that S3 documents for the operations above are used, except these. An",
		"element that S3 does not know is ignored.",
	})
	return p.b.String()
}

// page builds Markdown.
type page struct{ b strings.Builder }

// line adds a line.
func (p *page) line(s string) {
	p.b.WriteString(s)
	p.b.WriteByte('\n')
}

// row adds a row of a table.
func (p *page) row(cells ...string) { p.line("| " + strings.Join(cells, " | ") + " |") }

// table begins a table.
func (p *page) table(heads ...string) {
	p.line("")
	p.row(heads...)
	p.line("|" + strings.Repeat(" --- |", len(heads)))
}

// operations lists what is implemented.
func (p *page) operations() {
	p.line("")
	p.line("## Operations")
	p.table("operation", "request", "needs")
	for id := opNone + 1; id < opCount; id++ {
		o := &operations[id]
		if opsSetting.has(id) {
			continue
		}
		p.row(o.name, "`"+requestForm(id)+"`", needs(o.action))
	}
	p.row("CORS preflight", "`OPTIONS /bucket/key`", "no signature")
	p.line("")
	p.line("An operation needs an action. The bucket's policy may allow it, or a grant with the permission")
	p.line("after the colon: see [access.md](access.md).")
	p.line("")
	p.line("The bucket is in the path or, for a configured domain, in the host name.")
	p.line("")
	p.line("CopyObject, UploadPartCopy and CompleteMultipartUpload that take longer than 5 seconds answer")
	p.line("200 and white space until they end. As in S3, the document that follows may be an error.")
	p.line("")
	p.line("Objects are served with `X-Content-Type-Options: nosniff`, and HTML and XML also with a")
	p.line("`Content-Security-Policy` for browsers: see [access.md](access.md#public-buckets).")
}

// settings lists what is always the same.
func (p *page) settings() {
	p.line("")
	p.line("## Fixed settings")
	p.line("")
	p.line("Tools can read these settings, but not change them. A Put is accepted if it sets exactly this")
	p.line("value, and so is a Delete, since this is the default. Any other Put is refused with 501")
	p.line("NotImplemented. They need the same actions as in S3, such as `s3:GetBucketLogging`. The tables")
	p.line("below call these operations GetBucketSetting, PutObjectSetting and so on.")
	p.table("operations", "parameter", "answer", "because")
	for _, s := range settings {
		answer := "`" + s.is + "`"
		if s.code != "" {
			answer = itoa(int64(codeOf[s.code].status)) + " " + s.code
		}
		names := slices.DeleteFunc(slices.Clone(s.ops[:]), func(name string) bool { return name == "" })
		p.row(strings.Join(names, ", "), "`"+s.param+"`", answer, s.note)
	}
}

// needs shows what an operation needs: its action, and the permissions of grants that include it.
func needs(a policy.Action) string {
	switch a {
	case policy.ListAllMyBuckets:
		return "any key"
	case policy.CreateBucket:
		return "a key that may create buckets"
	}
	return "`" + string(a) + "`: " + a.Permissions().String() + " permission"
}

// requestForm shows method, path and selecting parameter of an operation.
func requestForm(id opID) string {
	o := &operations[id]
	form := o.method + " " + [...]string{"/", "/bucket", "/bucket/key"}[o.at]
	same := id
	switch id {
	case opCopyObject:
		return form + " with x-amz-copy-source"
	case opUploadPartCopy:
		same = opUploadPart
	}
	for _, s := range selectors {
		if s.op == same {
			form += "?" + s.param
			break
		}
	}
	if same != id {
		form += " with x-amz-copy-source"
	}
	return form
}

// missing lists what is not implemented.
func (p *page) missing() {
	p.line("")
	p.line("## Operations that answer 501 NotImplemented")
	p.table("operation", "request")
	for _, s := range selectors {
		if s.op == opNone {
			p.row(s.name, "`"+s.method+" "+[...]string{"/", "/bucket", "/bucket/key"}[s.at]+"?"+s.param+"`")
		}
	}
}

// rules lists one of the two tables of rules.
func (p *page) rules(title, what string, table []rule, intro []string) {
	p.line("")
	p.line("## " + title)
	p.line("")
	for _, s := range intro {
		p.line(s)
	}
	p.table(what, "operations", "", "remark")
	for i := range table {
		r := &table[i]
		p.row("`"+r.name+"`", r.scope(table[:i]), r.answer(), r.note)
	}
}

// scope names the operations that a rule is for; before are the rules that win over it.
func (r *rule) scope(before []rule) string {
	if r.ops == everyOp {
		if slices.ContainsFunc(before, func(b rule) bool { return b.name == r.name }) {
			return "all others"
		}
		return "all"
	}
	var names, others []string
	for id := opNone + 1; id < opCount; id++ {
		if r.ops.has(id) {
			names = append(names, operations[id].name)
		} else {
			others = append(others, operations[id].name)
		}
	}
	if r.ops == opsWrite {
		return "all that write"
	}
	if len(others) < 4 {
		return "all but " + strings.Join(others, ", ")
	}
	return strings.Join(names, ", ")
}

// answer shows a rule's verdict.
func (r *rule) answer() string {
	switch r.verdict {
	case fixed:
		return r.verdict.String() + " `" + strings.Join(r.values, "`, `") + "`"
	case refused:
		code := r.code
		if code == "" {
			code = "NotImplemented"
		}
		return r.verdict.String() + ": " + itoa(int64(codeOf[code].status)) + " " + code
	}
	return r.verdict.String()
}
