"""The released import path of `wingbeat.sdk.client`."""

from wingbeat._aliases import forward_attributes

forward_attributes(__name__)
