import { Text } from "@mantine/core";
import type { AppView } from "../api/types";
import { Confirm } from "../ui/Dialog";
import { operate } from "./operate";

export function Restart({ app }: { app: AppView }) {
  return (
    <Confirm label="Restart" title={`Restart ${app.app.name}?`} perform={(_, key) => operate(app, "restart", key)}>
      <Text>New replicas replace the running ones, with the same code and the current secrets.</Text>
    </Confirm>
  );
}
