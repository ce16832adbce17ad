"""The released import path of `wingbeat.sdk.client`."""
