package openapi_test

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/google/jsonschema-go/jsonschema"

	"granary/core/api/admin"
	"granary/core/api/admin/route"
	"granary/core/lib/golden"
)

// object is a JSON object.
type object = map[string]any

const overview = `The API through which the granary command and the web console manage a cluster. Every node serves it.

Requests over TCP need a bearer token with the scope of the operation. Each scope includes the lower ones: ` +
	`metrics, read, keys, admin. Requests through the socket in the data directory need no token.
The scope user stands for the session of a person who has signed in, and is not part of any other scope.

Unknown query parameters and unknown fields in a request are rejected. Later versions may add fields to responses.`

// pathParams describes each path parameter, together with the segment before it.
var pathParams = map[string]string{
	"alerts/{name}":    "Name of the alert destination.",
	"buckets/{name}":   "Bucket name.",
	"explain/{node}":   "Node name, ID or ID prefix.",
	"identities/{id}":  "ID of the user, group or role, such as user/anna, with the slash percent-encoded.",
	"warnings/{kind}":  "Code of the kind of warning, such as plain-http.",
	"jobs/{name}":      "Job name.",
	"keys/{id}":        "Access key ID or name.",
	"share-links/{id}": "ID of the share link.",
	"passkeys/{id}":    "The ID of the passkey.",
	"providers/{name}": "Name of the OpenID provider.",
	"nodes/{node}":     "Node name, ID or ID prefix.",
	"requests/{id}":    "ID of the delayed request.",
	"tokens/{name}":    "Token name.",
	"webhooks/{name}":  "Name of the shared webhook.",
}

var pathParam = regexp.MustCompile(`[\w-]+/\{(\w+)\}`)

// isDescribable reports whether OpenAPI can describe an operation. It cannot describe one that accepts every method
// or a whole subtree of paths.
func isDescribable(d *route.Description) bool {
	return d.Method != "" && !strings.HasSuffix(d.Path, "/")
}

// generate returns the OpenAPI document and the Markdown tables of operations.
func generate(t *testing.T) (document, tables string) {
	set := &schemaSet{t, &sourceComments{t, map[string]map[string]*ast.TypeSpec{}}, map[string]*jsonschema.Schema{},
		map[string]reflect.Type{}}
	pending := map[string]*route.Description{}
	for _, d := range admin.Operations() {
		pending[d.Pattern()] = d
	}
	var tags []object
	paths := map[string]object{}
	for _, g := range set.comments.operationGroups() {
		tags = append(tags, object{"name": g.name, "description": g.description})
		tables += "\n## " + g.name + "\n\n| Operation | Request | Scope | Purpose |\n|---|---|---|---|\n"
		for _, op := range g.operations {
			d := pending[op.pattern]
			delete(pending, op.pattern)
			tables += tableRow(d, op)
			if !isDescribable(d) {
				continue
			}
			if paths[d.Path] == nil {
				paths[d.Path] = object{}
			}
			paths[d.Path][strings.ToLower(d.Method)] = set.describeOperation(d, op, g.name)
		}
	}
	for pattern := range pending {
		t.Errorf("%s is not declared in operations.go", pattern)
	}
	failure := object{
		"description": "The request failed. After outcome_unknown or timeout, it may have taken effect.",
		"content":     content(route.MediaJSON, set.schemaOf(reflect.TypeFor[route.Error](), response)),
	}
	token := object{"type": "http", "scheme": "bearer", "description": "A token from granary token create."}
	raw, err := json.MarshalIndent(struct {
		OpenAPI    string            `json:"openapi"`
		Info       object            `json:"info"`
		Servers    []object          `json:"servers"`
		Tags       []object          `json:"tags"`
		Paths      map[string]object `json:"paths"`
		Components object            `json:"components"`
	}{"3.1.0", object{"title": "granary admin API", "version": "1", "description": overview},
		[]object{{"url": "http://127.0.0.1:3903", "description": "The address in admin.listen."}}, tags, paths,
		object{
			"schemas":         set.components,
			"responses":       object{"Failure": failure},
			"securitySchemes": object{"token": token},
		}}, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	return string(raw) + "\n", tables
}

func tableRow(d *route.Description, op operationComment) string {
	target, separator := d.Pattern(), "?"
	for _, p := range d.Query {
		target, separator = target+separator+p.Name, "&"
	}
	if !isDescribable(d) {
		op.name = "(none)"
	}
	return fmt.Sprintf("| %s | `%s` | %s | %s |\n", op.name, target, d.Scope, op.summary)
}

func content(mediaType string, s *jsonschema.Schema) object {
	return object{mediaType: object{"schema": s}}
}

// describeOperation returns the OpenAPI Operation Object.
func (set *schemaSet) describeOperation(d *route.Description, op operationComment, tag string) object {
	out := object{
		"operationId": op.name,
		"summary":     op.summary,
		"tags":        []string{tag},
		"responses":   set.describeResponses(d),
	}
	details := op.details
	switch {
	case op.name == "SignIn":
		out["security"] = []object{{"token": []string{}}}
	case d.Scope == route.ScopeNone:
		out["security"], details = []object{}, details+" Needs no token."
	default:
		out["security"] = []object{{"token": []string{d.Scope.String()}}}
		details += " Requires the scope " + d.Scope.String() + "."
	}
	if d.ForMembers {
		details += " Also served by the listener for members."
	}
	out["description"] = strings.TrimSpace(details)
	var params []object
	if m := pathParam.FindStringSubmatch(d.Path); m != nil {
		if pathParams[m[0]] == "" {
			set.t.Errorf("describe %s in pathParams", m[0])
		}
		params = append(params, object{
			"name":        m[1],
			"in":          "path",
			"required":    true,
			"description": pathParams[m[0]],
			"schema":      &jsonschema.Schema{Type: "string", MinLength: new(1)},
		})
	}
	for _, p := range d.Query {
		description := set.comments.ofField(p.Owner, p.Field.Name)
		if description == "" {
			set.t.Errorf("query parameter %s.%s needs a comment", p.Owner, p.Field.Name)
		}
		params = append(params, object{
			"name":        p.Name,
			"in":          "query",
			"description": description,
			"schema":      set.schemaOf(p.Field.Type, request),
		})
	}
	if params != nil {
		out["parameters"] = params
	}
	if d.Body != nil {
		out["requestBody"] = object{
			"required": !d.BodyOptional,
			"content":  content(route.MediaJSON, set.schemaOf(d.Body, request)),
		}
	}
	return out
}

func (set *schemaSet) describeResponses(d *route.Description) object {
	text := &jsonschema.Schema{Type: "string"}
	success := object{"description": "Success."}
	switch d.MediaType {
	case route.MediaJSON:
		success["content"] = content(d.MediaType, set.schemaOf(d.Output, response))
	case route.MediaJSONLines: // OpenAPI 3.1 has no keyword for the items of a stream
		success["description"] = "A stream with one JSON value per line. The schema describes one line."
		success["content"] = content(d.MediaType, set.schemaOf(d.Output, response))
	case route.MediaText:
		success["content"] = content(d.MediaType, text)
	default:
		success["content"] = content(d.MediaType, &jsonschema.Schema{Type: "string", Format: "binary"})
	}
	responses := object{"200": success, "default": object{"$ref": "#/components/responses/Failure"}}
	if d.Path == "/readyz" {
		responses["503"] = object{
			"description": "The reason why the node is not ready.",
			"content":     content(route.MediaText, text),
		}
	}
	return responses
}

// TestDocumentIsCurrent checks that the document and the reference page match the operations.
func TestDocumentIsCurrent(t *testing.T) {
	document, tables := generate(t)
	golden.Check(t, "openapi.json", document)
	golden.Check(t, "../../../../docs/reference/admin-operations.md", pageIntroduction+tables)
}

const pageIntroduction = `# Admin API operations

<!-- Generated by: go test ./prod/internal/daemon/openapi -update -->

These are all operations of the [admin API](admin-api.md). The first column is the ID in the OpenAPI document.
Endpoints that pass another protocol through, or that serve a whole tree of paths, are not in it and have no ID.
`
