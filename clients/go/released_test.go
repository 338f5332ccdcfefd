package peat_test

import (
	"flag"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var namesFile = flag.String("names", "", "write the public names to this `file`, for a new folder of tests/released")

func TestNamesOfEarlierReleasesExist(t *testing.T) {
	t.Parallel()
	names := publicNames(t)
	if *namesFile != "" {
		if err := os.WriteFile(*namesFile, []byte(strings.Join(names, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	lists, _ := filepath.Glob("../../tests/released/*/interfaces/clients/go.txt")
	if len(lists) == 0 {
		t.Fatal("tests/released has no list of names")
	}
	for _, list := range lists {
		text, err := os.ReadFile(list)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if !slices.Contains(names, strings.TrimSpace(line)) {
				t.Errorf("%s: gone or changed: %s", list, line)
			}
		}
	}
}

// publicNames returns a line for each exported name, field and method of the package, with its type.
// The generated packages follow the protos, which have a test of their own.
func publicNames(t *testing.T) (names []string) {
	compiled := func(path string) (io.ReadCloser, error) {
		return os.Open(strings.TrimSpace(run(t, ".", nil, "go", "list", "-export", "-f", "{{.Export}}", path)))
	}
	pkg, err := importer.ForCompiler(token.NewFileSet(), "gc", compiled).Import("peat.mesh/clients/go")
	if err != nil {
		t.Fatal(err)
	}
	add := func(kind, owner string, object types.Object, detail string) {
		if object.Exported() {
			names = append(names, strings.TrimSpace(kind+" "+owner+object.Name()+" "+detail))
		}
	}
	for _, name := range pkg.Scope().Names() {
		switch object := pkg.Scope().Lookup(name).(type) {
		case *types.Const:
			add("const", "", object, typeText(object.Type())+" = "+object.Val().ExactString())
		case *types.Var:
			add("var", "", object, typeText(object.Type()))
		case *types.Func:
			add("func", "", object, typeText(object.Type()))
		case *types.TypeName:
			if !object.Exported() {
				continue
			}
			if object.IsAlias() {
				add("type", "", object, "= "+typeText(types.Unalias(object.Type())))
				continue
			}
			if fields, ok := object.Type().Underlying().(*types.Struct); ok {
				add("type", "", object, "struct")
				for i := range fields.NumFields() {
					add("field", name+".", fields.Field(i), typeText(fields.Field(i).Type())+" "+fields.Tag(i))
				}
			} else {
				add("type", "", object, typeText(object.Type().Underlying()))
			}
			for method := range types.NewMethodSet(types.NewPointer(object.Type())).Methods() {
				add("method", name+".", method.Obj(), typeText(method.Type()))
			}
		}
	}
	return names
}

// typeText prints a type without the names of parameters, which callers do not depend on.
func typeText(of types.Type) string {
	if function, ok := of.(*types.Signature); ok {
		unnamed := func(named *types.Tuple) *types.Tuple {
			var variables []*types.Var
			for variable := range named.Variables() {
				variables = append(variables, types.NewParam(token.NoPos, nil, "", variable.Type()))
			}
			return types.NewTuple(variables...)
		}
		of = types.NewSignatureType(nil, nil, nil, unnamed(function.Params()), unnamed(function.Results()), function.Variadic())
	}
	return types.TypeString(of, (*types.Package).Name)
}
