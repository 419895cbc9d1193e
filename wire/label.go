package wire

// This file defines labels, which are stored separately from a hive's declaration.

// LabelsMax is the maximum number of labels on one hive.
const LabelsMax = 32

// Label is the request body of muster.declare.label.<hive>, which sets and removes a hive's labels.
// Keys and values must match [NamePattern]. The zero value only reads the current labels.
type Label struct {
	Labels map[string]string `json:"labels,omitempty"` // labels to set; other labels are unchanged
	Remove []string          `json:"remove,omitempty"` // keys of the labels to remove
	// Drain, if not nil, takes the hive out of all apps. Undrain ends that. The labels stay as they are.
	Drain   *Drain `json:"drain,omitzero"`
	Undrain bool   `json:"undrain,omitzero"`
}

// Drain marks a hive that is taken out of service. No app runs on it.
type Drain struct {
	// Agents names the agents without an app that `muster hive drain` has set offline, so that its --undo
	// can set them up again. A repeated request adds to the list.
	Agents []string `json:"agents,omitempty"`
}

// Labelled is the reply to a [Label] request.
type Labelled struct {
	Hive     string            `json:"hive"`
	Revision uint64            `json:"revision"`       // of the labels, not the declaration; 0 if never labelled
	Changed  bool              `json:"changed"`        // whether the request changed any label
	Labels   map[string]string `json:"labels"`         // all labels of the hive
	Drain    *Drain            `json:"drain,omitzero"` // nil unless the hive is drained
}

// LabelRecord is the value that the KV bucket [BucketLabels] stores for each hive.
type LabelRecord struct {
	Labels map[string]string `json:"labels"`
	Drain  *Drain            `json:"drain,omitzero"`
}
