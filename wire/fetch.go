package wire

import "encoding/json"

// Fetch is an HTTP request that Muster makes for a custom function, after the handler's change is stored.
type Fetch struct {
	URL     string            `json:"url"`
	Method  string            `json:"method,omitzero"` // the default is POST with a body, and otherwise GET
	Headers map[string]string `json:"headers,omitempty"`
	// Secrets are further headers, by name, whose values the function does not see.
	Secrets map[string]HeaderSecret `json:"secrets,omitempty"`
	Body    string                  `json:"body,omitzero" empty:"allowed"`
	JSON    json.RawMessage         `json:"json,omitzero"` // instead of Body; it also sets the content type
}

// HeaderSecret is a header whose value is Prefix, such as "Bearer ", followed by a Muster secret.
type HeaderSecret struct {
	Name   string `json:"name"`
	Prefix string `json:"prefix,omitzero" empty:"allowed"`
}

// FetchResponse is the answer to a [Fetch].
type FetchResponse struct {
	Status  int               `json:"status"`
	Headers map[string]string `json:"headers,omitempty"` // by lower-case name
	Body    string            `json:"body,omitzero" empty:"allowed"`
	JSON    json.RawMessage   `json:"json,omitzero"` // instead of Body, if the response is JSON
	// Truncated means that Body is only the start of the response.
	Truncated bool `json:"truncated,omitzero"`
}
