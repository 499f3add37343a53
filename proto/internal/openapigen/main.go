// Command openapigen is a protoc plugin that describes the unary methods of the public API as an OpenAPI 3.1 document.
package main

import (
	"encoding/json"
	"strings"

	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/pluginpb"
)

type document struct {
	OpenAPI    string                `json:"openapi"`
	Info       info                  `json:"info"`
	Security   []map[string][]string `json:"security"`
	Paths      map[string]path       `json:"paths"`
	Components components            `json:"components"`
}

type info struct {
	Title   string `json:"title"`
	Version string `json:"version"`
}

type components struct {
	Schemas         map[string]*schema        `json:"schemas"`
	SecuritySchemes map[string]securityScheme `json:"securitySchemes"`
}

type securityScheme struct {
	Type   string `json:"type"`
	Scheme string `json:"scheme"`
}

type path struct {
	Post operation `json:"post"`
}

type operation struct {
	ID          string          `json:"operationId"`
	Tags        []string        `json:"tags"`
	Description string          `json:"description,omitempty"`
	Request     body            `json:"requestBody"`
	Responses   map[string]body `json:"responses"`
}

type body struct {
	Description string           `json:"description"`
	Required    bool             `json:"required,omitempty"`
	Content     map[string]media `json:"content"`
}

type media struct {
	Schema *schema `json:"schema"`
}

type schema struct {
	Ref         string             `json:"$ref,omitempty"`
	Type        string             `json:"type,omitempty"`
	Format      string             `json:"format,omitempty"`
	Description string             `json:"description,omitempty"`
	Enum        []string           `json:"enum,omitempty"`
	Items       *schema            `json:"items,omitempty"`
	Properties  map[string]*schema `json:"properties,omitempty"`
	Values      *schema            `json:"additionalProperties,omitempty"`
}

// scalars follow protobuf's JSON mapping, in which 64-bit numbers are strings.
var scalars = map[protoreflect.Kind]schema{
	protoreflect.BoolKind:    {Type: "boolean"},
	protoreflect.StringKind:  {Type: "string"},
	protoreflect.BytesKind:   {Type: "string", Format: "byte"},
	protoreflect.Int32Kind:   {Type: "integer", Format: "int32"},
	protoreflect.Sint32Kind:  {Type: "integer", Format: "int32"},
	protoreflect.Uint32Kind:  {Type: "integer", Format: "int64"},
	protoreflect.Int64Kind:   {Type: "string", Format: "int64"},
	protoreflect.Sint64Kind:  {Type: "string", Format: "int64"},
	protoreflect.Uint64Kind:  {Type: "string", Format: "uint64"},
	protoreflect.Fixed64Kind: {Type: "string", Format: "uint64"},
	protoreflect.FloatKind:   {Type: "number", Format: "float"},
	protoreflect.DoubleKind:  {Type: "number", Format: "double"},
}

func main() {
	protogen.Options{}.Run(func(plugin *protogen.Plugin) error {
		plugin.SupportedFeatures = uint64(pluginpb.CodeGeneratorResponse_FEATURE_PROTO3_OPTIONAL)
		failure := &schema{Type: "object", Properties: map[string]*schema{"code": {Type: "string"}, "message": {Type: "string"}}}
		d := &document{
			OpenAPI: "3.1.0", Info: info{"Muster", "v1"}, Security: []map[string][]string{{"token": {}}}, Paths: map[string]path{},
			Components: components{map[string]*schema{"Error": failure}, map[string]securityScheme{"token": {"http", "bearer"}}},
		}
		for _, file := range plugin.Files {
			if name := file.Desc.Package(); name == "muster.api.v1" || name == "muster.query.v1" {
				d.addServices(file.Services)
			}
		}
		encoder := json.NewEncoder(plugin.NewGeneratedFile("openapi.json", ""))
		encoder.SetIndent("", " ")
		encoder.SetEscapeHTML(false)
		return encoder.Encode(d)
	})
}

func (d *document) addServices(services []*protogen.Service) {
	for _, service := range services {
		for _, method := range service.Methods {
			if method.Desc.IsStreamingClient() || method.Desc.IsStreamingServer() {
				continue // OpenAPI cannot describe Connect's framing.
			}
			request := jsonBody("The request.", d.describeMessage(method.Input))
			request.Required = true
			d.Paths["/"+string(service.Desc.FullName())+"/"+method.GoName] = path{operation{
				ID: service.GoName + "_" + method.GoName, Tags: []string{service.GoName}, Description: commentOf(method.Comments), Request: request,
				Responses: map[string]body{
					"200":     jsonBody("The response. It may list refused items.", d.describeMessage(method.Output)),
					"default": jsonBody("The call has failed as a whole.", reference("Error")),
				},
			}}
		}
	}
}

func jsonBody(description string, s *schema) body {
	return body{Description: description, Content: map[string]media{"application/json": {s}}}
}

func reference(name protoreflect.FullName) *schema {
	return &schema{Ref: "#/components/schemas/" + string(name)}
}

func commentOf(comments protogen.CommentSet) string {
	return strings.Join(strings.Fields(string(comments.Leading)), " ")
}

// describeMessage adds a message, and those that it contains, to the components, and returns a reference to it.
func (d *document) describeMessage(message *protogen.Message) *schema {
	name := message.Desc.FullName()
	if name == "google.protobuf.Timestamp" {
		return &schema{Type: "string", Format: "date-time"}
	}
	if d.Components.Schemas[string(name)] != nil {
		return reference(name)
	}
	object := &schema{Type: "object", Description: commentOf(message.Comments), Properties: map[string]*schema{}}
	d.Components.Schemas[string(name)] = object
	for _, field := range message.Fields {
		property := d.describeValue(field)
		if field.Desc.IsList() {
			property = &schema{Type: "array", Items: property}
		}
		property.Description = commentOf(field.Comments)
		object.Properties[field.Desc.JSONName()] = property
	}
	return reference(name)
}

func (d *document) describeValue(field *protogen.Field) *schema {
	switch {
	case field.Desc.IsMap():
		return &schema{Type: "object", Values: d.describeValue(field.Message.Fields[1])}
	case field.Message != nil:
		return d.describeMessage(field.Message)
	case field.Enum != nil:
		enum := &schema{Type: "string", Description: commentOf(field.Enum.Comments)}
		for _, value := range field.Enum.Values {
			enum.Enum = append(enum.Enum, string(value.Desc.Name()))
		}
		d.Components.Schemas[string(field.Enum.Desc.FullName())] = enum
		return reference(field.Enum.Desc.FullName())
	}
	return new(scalars[field.Desc.Kind()])
}
