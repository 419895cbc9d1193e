package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
)

const (
	imageUser = 65532 // as in deploy/kubernetes
	imageHome = "var/lib/muster/"
	imageTemp = "tmp/"
	mediaType = "application/vnd.oci.image."
)

// image is a container image in the making, in the layout of the OCI image specification.
type image struct {
	release
	layout    files
	manifests []object
}

type object = map[string]any

// add adds an architecture: one layer, with the program and its licences.
func (i *image) add(contents files, arch string) {
	layer := i.tar(files{"usr/" + program: contents[program], "usr/" + copyright: contents[copyright], imageHome: nil, imageTemp: nil}.withFolders())
	config := object{
		"created": i.time.UTC(), "os": "linux", "architecture": arch,
		"rootfs": object{"type": "layers", "diff_ids": []string{digest(layer)}},
		"config": object{
			"Entrypoint": []string{"/usr/" + program}, "Env": []string{"PATH=/usr/bin"},
			"User": fmt.Sprintf("%d:%[1]d", imageUser), "WorkingDir": "/" + imageHome,
			"Labels": object{"org.opencontainers.image.version": i.version, "org.opencontainers.image.licenses": "Apache-2.0"},
		},
	}
	manifest := i.blob("manifest.v1+json", encoded(object{
		"schemaVersion": 2, "mediaType": mediaType + "manifest.v1+json",
		"config": i.blob("config.v1+json", encoded(config)), "layers": []object{i.blob("layer.v1.tar+gzip", zipped(layer))},
	}))
	manifest["platform"] = object{"os": "linux", "architecture": arch}
	i.manifests = append(i.manifests, manifest)
}

// finish returns the layout, with one name for all architectures.
func (i *image) finish() files {
	index := func(of ...object) []byte {
		return encoded(object{"schemaVersion": 2, "mediaType": mediaType + "index.v1+json", "manifests": of})
	}
	all := i.blob("index.v1+json", index(i.manifests...))
	all["annotations"] = object{"org.opencontainers.image.ref.name": strings.ReplaceAll(i.version, "+", "_")} // registries take no +
	i.layout.add(files{"index.json": index(all), "oci-layout": encoded(object{"imageLayoutVersion": "1.0.0"})})
	return i.layout
}

// blob stores a content, and returns its descriptor.
func (i *image) blob(kind string, content []byte) object {
	sum := digest(content)
	i.layout["blobs/"+strings.Replace(sum, ":", "/", 1)] = content
	return object{"mediaType": mediaType + kind, "digest": sum, "size": len(content)}
}

func digest(content []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(content)) }

func encoded(o object) []byte {
	text, err := json.Marshal(o)
	sure(err)
	return text
}
