// The stubs in TypeScript: an interface for each message, and a class for each service.

package main

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

const typescriptHeader = `/**
 * Every call of a node's API, with messages in the JSON form of Protocol Buffers.
 *
 * Answers leave out fields that are 0, false or empty. They have 64-bit integers as text, and bytes in base64.
 * %s
 */

import type { CallOptions, Node as Caller } from "./node.js";
`

const typescriptMethod = `  %s(request: %s = {}, options: CallOptions = {}): %s {
    return this.#node.%s("%s", request, options);
  }
`

const keyedKindNote = `/**
 * A rule that has a key has the kind "MERGE_RULE_KIND_KEYED". This type leaves it out, so that programs for earlier
 * releases still compile. Set such a rule with Client.setMergeRules.
 */
`

func typescript(api *api) string {
	out := &strings.Builder{}
	begin := func(indent string, of protoreflect.Descriptor, format string, values ...any) {
		if lines := comment(of); len(lines) > 0 {
			text := strings.ReplaceAll(strings.Join(lines, "\n"+indent+" * "), "*/", "* /")
			fmt.Fprintf(out, "%s/** %s */\n", indent, text)
		}
		fmt.Fprintf(out, format, values...)
	}
	fmt.Fprintf(out, typescriptHeader, notice)
	for _, service := range api.services {
		out.WriteString("\n")
		begin("", service, "export class %sClient {\n  readonly #node: Caller;\n\n", service.Name())
		out.WriteString("  constructor(node: Caller) {\n    this.#node = node;\n  }\n")
		for _, method := range all(service.Methods()) {
			name := strings.ToLower(string(method.Name()[:1])) + string(method.Name()[1:])
			output, call := fmt.Sprintf("Promise<%s>", method.Output().Name()), "call"
			if method.IsStreamingServer() {
				output, call = fmt.Sprintf("AsyncGenerator<%s, void>", method.Output().Name()), "stream"
			}
			out.WriteString("\n")
			begin("  ", method, typescriptMethod, name, method.Input().Name(), output, call, path(method))
		}
		out.WriteString("}\n")
	}
	for _, message := range api.messages {
		out.WriteString("\n")
		if message.Fields().Len() == 0 {
			begin("", message, "export type %s = Record<string, never>;\n", message.Name())
			continue
		}
		opening, closing := "export interface %s {\n", "}\n"
		if message.Name() == "SetCollectionConfigResponse" {
			// Earlier releases have it without fields, and it must still fit that type.
			opening, closing = "export type %s = Record<string, never> & {\n", "};\n"
		}
		begin("", message, opening, message.Name())
		for _, field := range all(message.Fields()) {
			name := typeName(field, scalars{"string", "boolean", "number", "string", "number"})
			if field.IsList() {
				name += "[]"
			}
			begin("  ", field, "  %s?: %s;\n", field.JSONName(), name)
		}
		out.WriteString(closing)
	}
	for _, enum := range api.enums {
		out.WriteString("\n")
		values := quotedValues(enum)
		if enum.Name() == "MergeRuleKind" {
			// Programs for earlier releases may handle each value of the type, and must still compile.
			values = slices.DeleteFunc(values, func(value string) bool { return value == `"MERGE_RULE_KIND_KEYED"` })
			out.WriteString(keyedKindNote)
		}
		begin("", enum, "export type %s =\n  | %s;\n", enum.Name(), strings.Join(values, "\n  | "))
	}
	return out.String()
}
