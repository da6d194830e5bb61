package schema

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/types"
	"reflect"
	"slices"
	"strings"
)

// addEncodedValue records the types that a call passes to a CBOR or JSON encoder or decoder.
func (d *discovery) addEncodedValue(f *sourceFile, call *ast.CallExpr, callee string) {
	// A generic function that takes a kind, such as codec.Load, reveals the type of that kind's records.
	if instance, ok := f.Instances[identifierOf(call.Fun)]; ok {
		for _, arg := range call.Args {
			if code := d.kindCode(f, arg); code != "" {
				d.add("kind", code+" holds "+d.describeType("cbor", instance.TypeArgs.At(0)), "")
			}
		}
	}

	encoding := "cbor"
	if strings.HasPrefix(callee, "encoding/json.") {
		encoding = "json"
	} else if !strings.HasPrefix(callee, "lib/codec.") {
		return
	}
	signature, ok := f.TypeOf(call.Fun).(*types.Signature)
	if !ok || d.rules.skips(encoding, f.path) {
		return
	}
	for i, arg := range call.Args[:min(len(call.Args), signature.Params().Len())] {
		if isAny(signature.Params().At(i).Type()) {
			d.addDynamicTypes(encoding, expression{f, arg})
		}
	}
}

func isAny(t types.Type) bool {
	i, ok := types.Unalias(t).(*types.Interface)
	return ok && i.Empty()
}

// addDynamicTypes records the types that an encoded expression can have at run time.
func (d *discovery) addDynamicTypes(encoding string, e expression) {
	t := e.file.TypeOf(e.Expr)
	if results, ok := t.(*types.Tuple); ok {
		t = results.At(0).Type()
	}
	if !isAny(t) {
		d.addRootType(encoding, t)
	} else if v := e.object(); d.isFirstVisit(encoding, v) {
		for _, source := range d.sources[v] {
			d.addDynamicTypes(encoding, source)
		}
	}
}

// addRootType records the type of a whole encoded value.
func (d *discovery) addRootType(encoding string, t types.Type) {
	switch t := dereference(t).(type) {
	case *types.TypeParam:
		if d.isFirstVisit(encoding, t) {
			for _, argument := range d.arguments[t] {
				d.addRootType(encoding, argument)
			}
		}
	case *types.Named:
		d.describeType(encoding, t)
	default:
		if description := d.describeType(encoding, t); description != "{}" {
			d.add(encoding, description, "")
		}
	}
}

func hasCBORTags(t types.Type) bool {
	s, ok := t.Underlying().(*types.Struct)
	for i := 0; ok && i < s.NumFields(); i++ {
		if reflect.StructTag(s.Tag(i)).Get("cbor") != "" {
			return true
		}
	}
	return false
}

// describeType returns the notation of a type, and records all named types that it refers to. The encoding is
// "cbor" or "json".
func (d *discovery) describeType(encoding string, t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Basic:
		return strings.Replace(types.Typ[t.Kind()].Name(), "uint8", "byte", 1)
	case *types.Pointer:
		return "*" + d.describeType(encoding, t.Elem())
	case *types.Slice:
		return "[]" + d.describeType(encoding, t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), d.describeType(encoding, t.Elem()))
	case *types.Map:
		return "map[" + d.describeType(encoding, t.Key()) + "]" + d.describeType(encoding, t.Elem())
	case *types.TypeParam:
		return fmt.Sprint("T", t.Index())
	case *types.Struct:
		var fields []string
		shape := d.describeStruct(encoding, t, func(_, value string) { fields = append(fields, value) })
		if len(fields) == 0 {
			return "{}"
		}
		return "{" + shape + ": " + strings.Join(fields, "; ") + "}"
	case *types.Named:
		d.addNamedType(encoding, t.Origin())
		name := d.recordedName(t.Obj())
		for argument := range t.TypeArgs().Types() {
			name += "[" + d.describeType(encoding, argument) + "]"
		}
		return name
	}
	return "any"
}

func (d *discovery) addNamedType(encoding string, t *types.Named) {
	if !d.isInModule(t.Obj()) || !d.isFirstVisit(encoding, t) {
		return
	}
	name := d.recordedName(t.Obj())
	d.addEnumValues(t)
	marshalers := map[string][]string{"cbor": {"MarshalCBOR"}, "json": {"MarshalJSON", "MarshalText"}}
	for _, method := range marshalers[encoding] {
		if m, _, _ := types.LookupFieldOrMethod(t, true, nil, method); m != nil {
			if !d.vectors[d.recordedName(m)] {
				d.reportProblem("%s has no golden bytes: see golden.CheckEncodings", d.recordedName(m))
			}
			d.add(encoding, name, "encoded by "+method)
			return
		}
	}
	s, ok := t.Underlying().(*types.Struct)
	if !ok {
		d.add(encoding, name, d.describeType(encoding, t.Underlying()))
		return
	}
	d.add(encoding, name, d.describeStruct(encoding, s, func(field, value string) {
		d.add(encoding, d.rules.recordedName(d.sourceName(t.Obj())+"."+field), value)
	}))
}

func (d *discovery) addEnumValues(t *types.Named) {
	name := d.recordedName(t.Obj())
	if d.rules.skips("enum", name) {
		return
	}
	for _, c := range d.constants[t] {
		d.add("enum", d.recordedName(c), name+" "+c.Val().ExactString())
	}
}

// describeStruct calls addField for each encoded field, and returns the shape of the struct.
//
// The shape includes the number of fields that are written even if they are zero. No feature level can hide such a
// field from older nodes, so adding one counts as a change of the struct, and not as an addition.
func (d *discovery) describeStruct(encoding string, s *types.Struct, addField func(name, value string)) string {
	tuple, required := false, 0
	for i := range s.NumFields() {
		tuple = tuple || strings.Contains(reflect.StructTag(s.Tag(i)).Get(encoding), ",toarray")
	}
	keys := map[string]bool{}
	for i := range s.NumFields() {
		field, tags := s.Field(i), reflect.StructTag(s.Tag(i))
		tag := cmp.Or(tags.Get(encoding), tags.Get("json")) // the CBOR library falls back to JSON tags
		if tag == "-" || (!field.Exported() && !field.Embedded()) {
			continue
		}
		parts := strings.Split(tag, ",")
		key, options := parts[0], slices.Sorted(slices.Values(parts[1:]))
		_, isStruct := dereference(field.Type()).Underlying().(*types.Struct)
		switch at := slices.Index(options, "keyasint"); {
		case tuple:
			key = fmt.Sprint("#", required)
		case at >= 0:
			options = slices.Delete(options, at, at+1)
		case key == "" && field.Embedded() && isStruct:
			key = "embedded"
		default:
			key = fmt.Sprintf("%q", cmp.Or(key, field.Name()))
		}
		if keys[key] && key != "embedded" {
			d.reportProblem("the field %s reuses the key %s", d.sourceName(field), key)
		}
		keys[key] = true
		if tuple || !isOmittedIfZero(field.Type(), options) {
			required++
		}
		words := append([]string{key, d.describeType(encoding, field.Type())}, options...)
		addField(field.Name(), strings.Join(words, " "))
		if encoding == "cbor" && field.Type() == types.Typ[types.String] {
			d.addStringsOf(field)
		}
	}
	if tuple {
		return fmt.Sprint("tuple of ", required)
	}
	return fmt.Sprintf("map, %d always written", required)
}

func isOmittedIfZero(t types.Type, options []string) bool {
	switch t.Underlying().(type) {
	case *types.Struct, *types.Array: // their zero values need not be empty
		return slices.Contains(options, "omitzero")
	}
	return slices.Contains(options, "omitzero") || slices.Contains(options, "omitempty")
}
