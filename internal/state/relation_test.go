package state

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// referents has, for each referent, the names of the fields that suggest a reference, and the rules that commands enforce.
var referents = []struct {
	to     referent
	name   string
	fields *regexp.Regexp
	rules  []rule
}{
	{toMember, "member", regexp.MustCompile("Member|Owner|Holder"), []rule{ruleCascade, ruleInherit, ruleCustom, ruleRetain}},
	{toProject, "project", regexp.MustCompile("Project"), []rule{ruleRestrict, ruleCustom, ruleRetain}},
	{toNetwork, "network", regexp.MustCompile("Network"), []rule{ruleCascade, ruleCustom, ruleRetain}},
}

// productionCode returns the package's source without its tests.
func productionCode(t *testing.T) string {
	files, _ := filepath.Glob("*.go")
	var code strings.Builder
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		code.Write(data)
	}
	return code.String()
}

// findField returns the path of a field of typ, at any depth, whose name matches; "" if there is none.
func findField(typ reflect.Type, name *regexp.Regexp) string {
	switch typ.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		return findField(typ.Elem(), name)
	case reflect.Struct:
		for field := range typ.Fields() {
			if !field.IsExported() {
				continue
			}
			if name.MatchString(field.Name) {
				return field.Name
			}
			if path := findField(field.Type, name); path != "" {
				return field.Name + "." + path
			}
		}
	}
	return ""
}

// relationProblems returns what is wrong with the table's relations. code is the package's source.
func (t *table[T]) relationProblems(code string) (problems []string) {
	for _, r := range referents {
		declared := t.relation(r.to)
		field := findField(reflect.TypeFor[T](), r.fields)
		switch {
		case declared.rule == ruleNone && field != "":
			problems = append(problems, "it has the field "+field+", but declares no relation to a "+r.name)
		case declared.rule != ruleNone && !slices.Contains(r.rules, declared.rule):
			problems = append(problems, "no command enforces its rule for a "+r.name)
		case declared.rule == ruleCustom && len(declared.handlers) == 0:
			problems = append(problems, "it names no handler for a "+r.name)
		}
		for _, handler := range declared.handlers {
			if !regexp.MustCompile(`\nfunc (\(.*?\) )?` + handler + `\(`).MatchString(code) {
				problems = append(problems, "its handler "+handler+" does not exist")
			}
		}
	}
	return problems
}

func TestEveryTableDeclaresItsRelations(t *testing.T) {
	code := productionCode(t)
	for _, each := range tables {
		declaring, ok := each.(interface{ relationProblems(code string) []string })
		if !ok {
			continue
		}
		for _, problem := range declaring.relationProblems(code) {
			t.Errorf("table %s: %s", each.tableName(), problem)
		}
	}
}

func TestForgottenRelationIsFound(t *testing.T) {
	type acl struct {
		Project string
		Rules   []struct{ NetworkID, MemberID string }
	}
	incomplete := &table[acl]{project: cascade(func(a *acl) *string { return &a.Project }), member: custom[acl]("missing")}
	if problems := incomplete.relationProblems(""); len(problems) != 3 {
		t.Errorf("got %q, want one problem for each referent", problems)
	}
}
