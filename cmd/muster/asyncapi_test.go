package main

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"muster/cmd/muster/cli"
	"muster/runtime/natstest"
)

// validateAsyncAPI checks doc against the parts of the AsyncAPI 3.0.0 specification that Muster's
// document uses, and returns one message per violation.
func validateAsyncAPI(doc map[string]any) (problems []string) {
	report := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	// In these helpers, where names the part of the document for error messages. required and
	// optional are space-separated field names.
	checkFields := func(where string, o map[string]any, required, optional string) {
		for _, name := range strings.Fields(required) {
			if _, ok := o[name]; !ok {
				report("%s lacks %s", where, name)
			}
		}
		for name := range o {
			if !slices.Contains(strings.Fields(required+" "+optional), name) && !strings.HasPrefix(name, "x-") {
				report("%s has unknown field %s", where, name)
			}
		}
	}
	asObject := func(where string, v any) map[string]any {
		o, ok := v.(map[string]any)
		if !ok {
			report("%s is not an object", where)
		}
		return o
	}
	// resolve returns the path and the target of the $ref object v.
	resolve := func(where string, v any) (string, map[string]any) {
		o := asObject(where, v)
		checkFields(where, o, "$ref", "")
		path, _ := o["$ref"].(string)
		target := any(doc)
		for token := range strings.SplitSeq(strings.TrimPrefix(path, "#/"), "/") {
			target = asObject(path, target)[token]
		}
		return path, asObject(where+" → "+path, target)
	}
	checkPayload := func(where string, v any) {
		o := asObject(where, v)
		if _, isRef := o["$ref"]; isRef {
			_, o = resolve(where, v)
		}
		if _, hasFormat := o["schemaFormat"]; hasFormat {
			checkFields(where, o, "schemaFormat schema", "")
			o = asObject(where, o["schema"])
		}
		if len(o) == 0 {
			report("%s has an empty schema", where)
		}
	}
	checkMessage := func(where string, m map[string]any) {
		checkFields(where, m, "payload", "name title summary description contentType headers correlationId tags externalDocs bindings examples traits")
		checkPayload(where+".payload", m["payload"])
		if h, ok := m["headers"]; ok && asObject(where, h)["type"] != "object" {
			report("%s.headers must be of type object", where)
		}
	}
	validKey := regexp.MustCompile(`^[\w\d.\-_]+$`)
	checkKeys := func(where string, o map[string]any) {
		for k := range o {
			if !validKey.MatchString(k) {
				report("%s: the name %q is not allowed", where, k)
			}
		}
	}

	checkFields("the document", doc, "asyncapi info", "id servers defaultContentType channels operations components")
	if doc["asyncapi"] != "3.0.0" {
		report("asyncapi is %v", doc["asyncapi"])
	}
	checkFields("info", asObject("info", doc["info"]), "title version", "description termsOfService contact license tags externalDocs")
	components := asObject("components", doc["components"])
	checkFields("components", components, "", "schemas servers channels operations messages securitySchemes serverVariables parameters correlationIds replies replyAddresses externalDocs tags operationTraits messageTraits")
	for _, kind := range []string{"messages", "schemas"} {
		checkKeys(kind, asObject(kind, components[kind]))
	}
	for name, m := range asObject("messages", components["messages"]) {
		checkMessage("message "+name, asObject(name, m))
	}
	for name, v := range asObject("channels", doc["channels"]) {
		where, c := "channel "+name, asObject(name, v)
		checkFields(where, c, "", "address messages title summary description servers parameters tags externalDocs bindings")
		address, _ := c["address"].(string)
		var placeholders []string
		for _, m := range regexp.MustCompile(`\{([^}]*)\}`).FindAllStringSubmatch(address, -1) {
			placeholders = append(placeholders, m[1])
		}
		parameters := asObject(where, c["parameters"])
		if len(placeholders) != len(parameters) {
			report("%s: the address has parameters %v, but the channel describes %v", where, placeholders, parameters)
		}
		for _, p := range placeholders {
			checkFields(where+" "+p, asObject(where+" "+p, parameters[p]), "", "enum default description examples location")
		}
		checkKeys(where, asObject(where, c["messages"]))
		for m, v := range asObject(where, c["messages"]) {
			_, target := resolve(where+" "+m, v)
			checkMessage(where+" "+m, target)
		}
	}
	for name, v := range asObject("operations", doc["operations"]) {
		where, o := "operation "+name, asObject(name, v)
		checkFields(where, o, "action channel", "title summary description security tags externalDocs bindings traits messages reply")
		if o["action"] != "send" && o["action"] != "receive" {
			report("%s: invalid action %v", where, o["action"])
		}
		checkChannelRefs := func(where string, o map[string]any) {
			channel, _ := resolve(where, o["channel"])
			if !strings.HasPrefix(channel, "#/channels/") {
				report("%s: channel reference %s is not under #/channels/", where, channel)
			}
			messages, _ := o["messages"].([]any)
			for _, m := range messages {
				if path, _ := resolve(where, m); !strings.HasPrefix(path, channel+"/messages/") {
					report("%s: message %s does not belong to the operation's channel", where, path)
				}
			}
		}
		checkChannelRefs(where, o)
		if r, ok := o["reply"]; ok {
			checkFields(where+" reply", asObject(where, r), "", "address channel messages")
			checkChannelRefs(where+" reply", asObject(where, r))
		}
	}
	return problems
}

func TestAsyncAPI(t *testing.T) {
	printed := muster.Run("asyncapi")
	if printed.Code != cli.OK {
		t.Fatalf("%+v", printed)
	}
	read := func() map[string]any {
		var doc map[string]any
		if err := json.Unmarshal([]byte(printed.Out), &doc); err != nil {
			t.Fatal(err)
		}
		return doc
	}
	doc := read()
	if problems := validateAsyncAPI(doc); len(problems) > 0 {
		t.Errorf("not AsyncAPI 3.0.0:\n%s", strings.Join(problems, "\n"))
	}
	if path := os.Getenv("ASYNCAPI_SCHEMA"); path != "" { // the published one, which .ci/run fetches
		schema, err := jsonschema.NewCompiler().Compile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := schema.Validate(doc); err != nil {
			t.Errorf("the published schema rejects the document: %v", err)
		}
		doc["topics"] = 1
		if schema.Validate(doc) == nil {
			t.Errorf("%s allows everything", path)
		}
		delete(doc, "topics")
	}
	addresses := map[string]any{}
	for name, c := range doc["channels"].(map[string]any) {
		addresses[name] = c.(map[string]any)["address"]
	}
	for name, want := range map[string]string{
		"declare.set": "muster.declare.set.{hive}.{agent}", "trigger.declare.set": "muster.trigger.declare.set.{hive}.{agent}",
		"dead.declare.set": "muster.dead.declare.set.{hive}.{agent}", "event.hive": "muster.event.hive.{hive}", "declare.view": "muster.declare.view.{hive}",
		"event.rack": "muster.event.rack.{rack}", "event.service": "muster.event.service.{service}", "join.status": "muster.join.status.{rack}",
		"declare.schema": "muster.declare.schema", "sled.commit": "muster.sled.{part}.{serial}.commit",
	} {
		if addresses[name] != want {
			t.Errorf("channel %s is at %v, want %s", name, addresses[name], want)
		}
	}
	if _, ok := addresses["trigger.declare.view"]; ok {
		t.Error("a read-only op has a trigger")
	}
	for what, corrupt := range map[string]func(map[string]any){ // the validator must reject each of these
		"version": func(d map[string]any) { d["asyncapi"] = "2.6.0" },
		"a dangling reference": func(d map[string]any) {
			d["operations"].(map[string]any)["declare.set"].(map[string]any)["channel"] = map[string]any{"$ref": "#/channels/none"}
		},
		"an unknown member": func(d map[string]any) { d["topics"] = 1 },
		"a missing parameter": func(d map[string]any) {
			d["channels"].(map[string]any)["declare.set"].(map[string]any)["parameters"] = map[string]any{}
		},
		"an unknown direction": func(d map[string]any) {
			d["operations"].(map[string]any)["declare.set"].(map[string]any)["action"] = "publish"
		},
	} {
		d := read()
		corrupt(d)
		if len(validateAsyncAPI(d)) == 0 {
			t.Errorf("%s: not seen", what)
		}
	}
}

func TestAsyncAPI_Custom(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		printed := serveShop(t, func(s string) string { return s })("asyncapi --custom")
		var doc map[string]any
		if err := json.Unmarshal([]byte(printed.Out), &doc); err != nil || !strings.Contains(printed.Out, `"muster.shop.order.{cart}"`) {
			t.Fatalf("%v: %.300v", err, printed)
		}
		if problems := validateAsyncAPI(doc); len(problems) > 0 {
			t.Errorf("not AsyncAPI 3.0.0:\n%s", strings.Join(problems, "\n"))
		}
		if path := os.Getenv("ASYNCAPI_SCHEMA"); path != "" {
			if err := jsonschema.NewCompiler().MustCompile(path).Validate(doc); err != nil {
				t.Errorf("the published schema rejects the document: %v", err)
			}
		}
	})
}
