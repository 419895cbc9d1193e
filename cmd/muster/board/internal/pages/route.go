package pages

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"muster/internal/custom"
	"muster/wire"
)

// Kind is a kind of object. It is the first element of a page's path, and the title of the kind's
// section on the overview.
type Kind string

const (
	apps     Kind = "apps"
	hives    Kind = "hives"
	rollouts Kind = "rollouts"
	services Kind = "services"
	racks    Kind = "racks"

	functions Kind = "functions"
)

// Kinds returns all kinds, in the order of the navigation bar.
func Kinds() []Kind { return []Kind{apps, hives, rollouts, services, racks, functions} }

// Title returns the kind with a capital letter.
func (k Kind) Title() string { return strings.ToUpper(string(k[:1])) + string(k[1:]) }

func (k Kind) singular() string { return strings.TrimSuffix(string(k), "s") }

// Route identifies a page. Equivalent URLs have equal routes.
type Route struct {
	Kind  Kind
	Name  string // of the object; "" for a list
	after string // a list's paging cursor

	// The filter of the list of hives: a part of the name, and sorted labels such as "a=b,c=d".
	nameFilter, labelFilter string
}

const nameRule = `1 to 64 letters, digits, "-" or "_", and starts with a letter or digit`

// ParseRoute validates the name and query of a URL. name is "" for a list. The error is meant for
// the viewer, and does not quote the input.
func ParseRoute(kind Kind, name, rawQuery string) (Route, error) {
	if name != "" {
		switch {
		case !wire.ValidName(name):
			return Route{}, fmt.Errorf("invalid %s name: a name has %s", kind.singular(), nameRule)
		case kind == functions && custom.CheckName(name) != nil:
			return Route{}, errors.New("invalid function name: it is reserved, or not made of lower-case letters, digits and inner hyphens")
		case kind == apps && len(name) > wire.AppNameMax:
			return Route{}, fmt.Errorf("invalid app name: it has more than %d characters", wire.AppNameMax)
		}
		return Route{Kind: kind, Name: name}, nil
	}
	query, err := url.ParseQuery(rawQuery)
	if err != nil {
		return Route{}, errors.New("invalid URL: its query is malformed")
	}
	r := Route{Kind: kind, after: query.Get("after")}
	if r.after != "" && !wire.ValidName(r.after) {
		return Route{}, errors.New(`invalid URL: "after" must be the last name on the previous page`)
	}
	if !r.HasFilter() {
		return r, nil
	}
	// Unlike a name, a part of one may start with "-" or "_", as a request id may.
	if r.nameFilter = strings.TrimSpace(query.Get("name")); r.nameFilter != "" && !wire.ValidRequestID(r.nameFilter) {
		return Route{}, errors.New(`invalid name filter: enter a part of a name, with up to 64 letters, digits, "-" or "_"`)
	}
	labels, err := parseLabels(strings.Join(query["label"], ","))
	if err != nil {
		return Route{}, err
	}
	r.labelFilter = formatLabels(labels)
	return r, nil
}

// parseLabels parses key=value pairs that are separated by commas or spaces.
func parseLabels(s string) (map[string]string, error) {
	labels := map[string]string{}
	for pair := range strings.FieldsSeq(strings.ReplaceAll(s, ",", " ")) {
		key, value, _ := strings.Cut(pair, "=")
		if !wire.ValidName(key) || !wire.ValidName(value) {
			return nil, errors.New("invalid label filter: enter labels as in role=web,zone=a; each key and value has " + nameRule)
		}
		if other, repeated := labels[key]; repeated && other != value {
			return nil, errors.New("invalid label filter: it has two values for one key, and no hive can have both")
		}
		if labels[key] = value; len(labels) > wire.LabelsMax {
			return nil, fmt.Errorf("invalid label filter: a hive has at most %d labels", wire.LabelsMax)
		}
	}
	return labels, nil
}

func formatLabels(labels map[string]string) string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		pairs = append(pairs, key+"="+labels[key])
	}
	return strings.Join(pairs, ",")
}

// HasFilter reports whether the page has a filter form.
func (r Route) HasFilter() bool { return r.Kind == hives && r.Name == "" }

// Title returns the page's title, such as "Hives" or "Hive h1".
func (r Route) Title() string {
	if r.Name == "" {
		return r.Kind.Title()
	}
	return strings.TrimSuffix(r.Kind.Title(), "s") + " " + r.Name
}

// URL returns the page's URL, relative to the board's root.
func (r Route) URL() string {
	if r.Name != "" {
		return string(r.Kind) + "/" + r.Name
	}
	query := url.Values{}
	for key, value := range map[string]string{"after": r.after, "name": r.nameFilter, "label": r.labelFilter} {
		if value != "" {
			query.Set(key, value)
		}
	}
	return strings.TrimSuffix(string(r.Kind)+"?"+query.Encode(), "?")
}
