import type { JsonObject } from "@bufbuild/protobuf";
import { Validator, type Schema } from "@cfworker/json-schema";
import Form from "@rjsf/mantine";
import { englishStringTranslator, TranslatableString, type RJSFSchema, type ValidatorType } from "@rjsf/utils";
import { FIELDS } from "./fields";

/** The server validates inputs; the form only needs to match values to union variants. Ajv would need `eval`. */
const validator: ValidatorType = {
  isValid(schema, value: unknown) {
    if (value === undefined) return false;
    if (schema.type === "integer" && typeof value === "string") return /^-?\d{16,}$/.test(value);
    return new Validator(structuredClone(schema) as Schema).validate(JSON.parse(JSON.stringify(value))).valid;
  },
  validateFormData: () => ({ errors: [], errorSchema: {} }),
  rawValidation: () => ({}),
};

const UI = { "ui:submitButtonOptions": { norender: true } };

const translate = (text: TranslatableString, params?: string[]) =>
  text === TranslatableString.KeyLabel ? "Key" : englishStringTranslator(text, params);

interface Props {
  schema: RJSFSchema;
  values: JsonObject;
  onChange: (values: JsonObject) => void;
}

export function SchemaForm({ schema, values, onChange }: Props) {
  return (
    <Form
      tagName="div"
      idPrefix="input"
      schema={schema}
      uiSchema={UI}
      fields={FIELDS}
      translateString={translate}
      validator={validator}
      formData={values}
      onChange={({ formData }) => onChange(formData as JsonObject)}
    />
  );
}
